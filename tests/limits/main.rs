//! Rate limits, concurrency limits, and components per key.

mod keyed;
mod limit;
