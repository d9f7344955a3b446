//! The encodings of the values that stores treat as opaque bytes, and of idempotency keys.

pub(crate) mod attributes;
pub(crate) mod fields;
pub(crate) mod history;
pub(crate) mod idempotency_key;
pub(crate) mod json;
pub(crate) mod step_value;
mod untyped;
