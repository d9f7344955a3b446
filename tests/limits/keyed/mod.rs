//! The components that keep state per key.

mod debouncer;
mod per_key;
