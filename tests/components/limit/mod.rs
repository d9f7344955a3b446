//! Rate limits and concurrency limits.

mod concurrency;
mod rate;
