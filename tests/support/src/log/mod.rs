//! Captures what a test logs with `tracing`.

mod install;
mod output;
mod recorder;

pub use self::install::set_subscriber;
pub use self::output::Output;
pub use self::recorder::{Entry, Record, Recorder};
