//! Supervised tasks, scopes and shutdown.

mod draining;
mod machines;
mod payments;
mod schedule;
mod tokio_token;
mod worker;
