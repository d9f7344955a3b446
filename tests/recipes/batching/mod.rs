//! Batchers and debouncers.

mod autosave;
mod bad_id;
mod deletion;
mod lookups;
