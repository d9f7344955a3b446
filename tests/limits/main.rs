//! Rate limits, concurrency limits, and components per key.

mod concurrency;
mod keyed;
mod rate;
