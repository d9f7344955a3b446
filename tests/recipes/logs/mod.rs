//! Logs and traces.

mod fallback;
mod names;
mod open_telemetry;
mod task_locals;
