//! A limiter for a quota per fixed or sliding window.

mod count;
mod fixed;
mod sliding;
pub(super) mod window_limiter;
