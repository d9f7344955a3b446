//! Supervised tasks, scopes and shutdown.

mod worker;
