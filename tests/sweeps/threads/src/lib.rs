//! Runs scenarios under many thread schedules. See README.md.

mod counter;
mod runner;
mod runtime;
mod signal;
mod threads;
mod warnings;

pub use crate::counter::Counter;
pub use crate::runner::{Result, check};
pub use crate::runtime::{MS, NEVER, Rt};
pub use crate::threads::{block_on, join, on_threads, switch};
pub use crate::warnings::count_warnings;
