//! Limiters as stages of a policy.
//!
//! `stage.rs` defines what a policy stores for each. A call acquires them in order, and keeps its
//! permits on a stack (`permits.rs`). `erased.rs` hides the types of the limiters and their permits.

mod erased;
mod limit;
mod permits;
mod stage;

pub use self::limit::{Judge, Limit};
pub(super) use self::permits::{Admission, Permits, release};
pub(super) use self::stage::{LimitStage, Limits, Place};
