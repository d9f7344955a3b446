use std::error::Error;
use std::fmt;

/// The reason why a [`Tokio`](crate::Tokio) can't be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InvalidRuntime {
    /// The code does not run in the context of a tokio runtime. Create the handle in async code.
    NoContext,
    /// The runtime has no timers. Build it with `enable_time()`.
    NoTimers,
}

impl fmt::Display for InvalidRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoContext => {
                "no tokio runtime in this context: call this inside one, or pass its handle to `Tokio::new`"
            }
            Self::NoTimers => {
                "the tokio runtime has no timers: build it with `enable_time` or `enable_all`"
            }
        })
    }
}

impl Error for InvalidRuntime {}
