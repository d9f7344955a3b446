//! Tasks and time: spawning, timeouts, deadlines, executors, scopes, supervisors and leases.

mod executor;
mod lease;
mod memory;
mod runtime;
mod scope;
mod supervisor;
mod task_names;
mod time;
mod tokio_adapter;
