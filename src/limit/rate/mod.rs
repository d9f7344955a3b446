//! Rate limiters on a token bucket: one for all calls, or one for each key.

// rustdoc lists the methods of `RateSettings` in the order of these modules.
pub(super) mod rate_limiter;

pub(super) mod bucket;
pub(super) mod key_map;
pub(super) mod keyed;
#[expect(clippy::module_inception, reason = "the type that the module is about")]
pub(super) mod rate;
