//! The components that keep state per key.

mod per_key;
