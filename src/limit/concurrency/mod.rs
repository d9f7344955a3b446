//! A limiter for concurrent calls, and its permits.

pub(super) mod concurrency_limiter;
pub(super) mod permit;
