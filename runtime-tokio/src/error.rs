/// The reason why a [`Tokio`](crate::Tokio) can't be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidRuntime {
    /// The code does not run in the context of a tokio runtime. Create the handle in async code.
    #[error(
        "no tokio runtime in this context: call this inside one, or pass its handle to `Tokio::new`"
    )]
    NoContext,
    /// The runtime has no timers. Build it with `enable_time()`.
    #[error("the tokio runtime has no timers: build it with `enable_time` or `enable_all`")]
    NoTimers,
}
