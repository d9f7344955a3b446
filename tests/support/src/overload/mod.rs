//! A simulated service with limited capacity, and traffic that overloads it.

mod guide_rush;
mod service;
mod traffic;

pub use self::guide_rush::{GUIDE_RUSH, Patience, guide_rush};
pub use self::service::{Excess, Profile, Service, Shape, Unavailable, callers, judge};
pub use self::traffic::{Disturbance, Remote, Timeline, Traffic, pick, random};
