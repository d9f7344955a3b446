//! Tasks and time: spawning, timeouts, deadlines, executors, cancellation, scopes and supervisors.

mod executor;
mod memory;
mod runtime;
mod scope;
mod supervisor;
mod task_names;
mod time;
mod tokio_adapter;
