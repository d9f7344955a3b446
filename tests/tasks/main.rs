//! Tasks and time: spawning, timeouts, deadlines, executors, cancellation, scopes and supervisors.

mod cancellation;
mod executor;
mod runtime;
mod scope;
mod supervisor;
mod supervisor_fixed_rate;
mod supervisor_reports;
mod supervisor_restarts;
mod time;
mod tokio_adapter;
