//! Rate limits, concurrency limits, and components per key.

mod concurrency;
mod debouncer;
mod per_key;
mod per_key_quotas;
mod per_key_reload;
mod per_key_sharing;
mod rate;
