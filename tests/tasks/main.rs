//! Tasks and time: spawning, timeouts, deadlines, executors, cancellation, scopes and supervisors.

mod cancellation;
mod executor;
mod runtime;
mod scope;
mod supervisor;
mod time;
mod tokio_adapter;
