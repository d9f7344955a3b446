//! Supervised tasks, scopes and shutdown.

mod deploy;
mod draining;
mod machines;
mod payments;
mod phases;
mod schedule;
mod supervisor;
mod tokio_token;
mod worker;
