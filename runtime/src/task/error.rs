use std::any::Any;
use std::borrow::Cow;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, PoisonError};

use super::panic_log::{LoggedPanic, PanicLog};

/// The reason why a [`Task`](crate::Task) returned no value. No variants will be added.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The task was aborted. Its future has been dropped. Dropping a task's handle also aborts it,
    /// so keep the handle or detach it.
    #[error("the task was cancelled")]
    Cancelled,
    /// The future panicked, in a poll or while it was dropped.
    #[error("the task panicked: {}", .0.message())]
    Panicked(Panic),
    /// The runtime shut down before the task ended. The future has been dropped.
    #[error("the task's runtime is gone")]
    RuntimeGone,
}

impl JoinError {
    /// Returns whether the task was aborted.
    pub const fn is_cancelled(&self) -> bool {
        matches!(self, Self::Cancelled)
    }

    /// Returns whether the task's future panicked.
    pub const fn is_panicked(&self) -> bool {
        matches!(self, Self::Panicked(_))
    }

    /// Returns whether the task ended because its runtime shut down.
    pub const fn is_runtime_gone(&self) -> bool {
        matches!(self, Self::RuntimeGone)
    }
}

/// A caught panic: its message, and the payload to resume it.
///
/// # Examples
///
/// ```
/// use std::panic::catch_unwind;
/// use mtaio_runtime::Panic;
///
/// let result = catch_unwind(|| panic!("the plugin failed")).map_err(Panic::new);
/// assert!(result.is_err_and(|panic| panic.message() == "the plugin failed"));
/// ```
pub struct Panic(Box<Caught>);

/// Boxed, so that each task's `Result` stays small.
struct Caught {
    message: Cow<'static, str>,
    /// A payload need not be `Sync`. The mutex makes it `Sync`, and is never locked, only consumed.
    payload: Mutex<Box<dyn Any + Send>>,
    /// `Some` in a simulation.
    logged: Option<Arc<LoggedPanic>>,
}

impl Panic {
    /// Creates a `Panic` from the payload that [`catch_unwind`] returned.
    pub fn new(payload: Box<dyn Any + Send>) -> Self {
        let message = match payload.downcast_ref::<&'static str>() {
            Some(message) => Cow::Borrowed(*message),
            None => match payload.downcast_ref::<String>() {
                Some(message) => Cow::Owned(message.clone()),
                None => Cow::Borrowed("(a payload that is not text)"),
            },
        };
        let logged = PanicLog::push(&message);
        Self(Box::new(Caught { message, payload: Mutex::new(payload), logged }))
    }

    /// Records that this panic is a task's result, and that it will never be received.
    #[cold]
    pub(super) fn mark_lost(&self) {
        if let Some(logged) = &self.0.logged {
            logged.mark_lost();
        }
    }

    /// Returns the panic message. If the payload is not text, a placeholder says so.
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Returns the payload of the panic.
    pub fn into_payload(self) -> Box<dyn Any + Send> {
        self.0.payload.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    /// Resumes the panic on this thread.
    ///
    /// # Panics
    ///
    /// Always, with the payload that was caught. The panic hook is not called again.
    pub fn resume(self) -> ! {
        if let Some(logged) = &self.0.logged {
            logged.mark_resumed();
        }
        resume_unwind(self.into_payload())
    }
}

impl fmt::Debug for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Panic").field(&self.message()).finish()
    }
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message())
    }
}

/// Calls `f`, and returns any panic as an error.
pub(crate) fn contain<T>(f: impl FnOnce() -> T) -> Result<T, Panic> {
    catch_unwind(AssertUnwindSafe(f)).map_err(Panic::new)
}

/// Drops an unwanted value, catching any panic in its destructor. The panic payload is leaked, because dropping it
/// could panic too.
pub(crate) fn discard<T>(value: T) {
    if let Err(panic) = contain(|| drop(value)) {
        std::mem::forget(panic);
    }
}
