//! `Supervisor`.

mod fixed_rate;
mod lifecycle;
mod reports;
mod restarts;
mod run_age;
mod scoped;
mod unfinished;
