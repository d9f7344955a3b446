//! The `on_cancel` handler of a queue.

use std::any::Any;
use std::error::Error;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use mtaio::callback::Callback;

use crate::handler_result::{HandlerResult, Token};
use crate::sync::BoxFuture;

type Call = BoxFuture<'static, Result<(), Box<dyn Error + Send + Sync>>>;

type Erased = dyn Fn(Box<dyn Any + Send>) -> Call + Send + Sync;

/// The type of the job is erased, so that kinds without a handler compile almost nothing for it.
/// Its panics are caught, so it doesn't affect the unwind safety of a builder.
pub(crate) struct CancelHandler(AssertUnwindSafe<Arc<Erased>>);

impl CancelHandler {
    pub(crate) fn new<J, F>(handler: F) -> Self
    where
        J: Send + 'static,
        F: Callback<J, Output: HandlerResult> + Send + Sync + 'static,
        F::Future: Send + 'static,
    {
        Self(AssertUnwindSafe(Arc::new(move |job| {
            let handler = handler.clone();
            Box::pin(async move {
                let job = job.downcast().map_err(|_| "`on_cancel` takes another type of job")?;
                handler.call(*job).await.into_boxed(Token)
            })
        })))
    }

    /// The handler is called on the first poll.
    pub(crate) fn call(&self, job: Box<dyn Any + Send>) -> Call {
        (self.0.0)(job)
    }
}

impl Clone for CancelHandler {
    fn clone(&self) -> Self {
        Self(AssertUnwindSafe(Arc::clone(&self.0)))
    }
}

impl fmt::Debug for CancelHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CancelHandler")
    }
}
