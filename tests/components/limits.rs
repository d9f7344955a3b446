//! Rate limits, concurrency limits, and components per key.

mod keyed;
mod limit;
#[cfg(target_os = "linux")]
mod long_keys;
