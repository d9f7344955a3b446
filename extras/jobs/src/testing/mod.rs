//! Helpers for testing your jobs (the `testing` feature).
//!
//! | to | use |
//! | --- | --- |
//! | check what your code pushed | [`pushed`] |
//! | run the jobs of all kinds, and fail if one fails | [`Jobs::drain`](crate::Jobs::drain) |
//! | run the jobs of one queue that are due | [`Run::until_idle`](crate::Run::until_idle) |
//! | run all jobs, including retries and sleeps, in virtual time | [`Run::until_empty`](crate::Run::until_empty) |
//! | check that a job survives a crash at any point | [`CrashTest`] |

mod crash;
mod drain;
mod effects;
mod process;
mod pushed;
mod report;

pub use self::crash::CrashTest;
pub use self::drain::{DrainError, DrainJobs};
pub use self::effects::Effects;
pub use self::pushed::{PushedJob, pushed};
pub use self::report::{CrashFailure, Finding, Problem};
