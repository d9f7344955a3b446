//! Concurrency limits.

mod against_model;
mod model;
mod settings;
mod tasks;
mod threads;
mod timer;
