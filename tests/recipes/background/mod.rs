//! Supervised tasks, scopes and shutdown.

mod deploy;
mod machines;
mod payments;
mod service;
mod supervisor;
mod tokio_token;
mod worker;
