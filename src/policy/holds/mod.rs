//! The permits and guards that a call keeps while its stream is open.
//!
//! When an attempt has its first item, the stages leave their permits and guards in a [`Handover`].
//! The stream takes them as its [`Holds`], and releases them at its end.

mod handover;
#[expect(clippy::module_inception, reason = "the type that the module is about")]
mod holds;
mod idle;
mod permit;

pub use self::handover::Handover;
pub use self::holds::Holds;
pub(super) use self::holds::{Ending, Hold};
pub(super) use self::idle::IdleTimeout;
pub(super) use self::permit::LastingPermit;
