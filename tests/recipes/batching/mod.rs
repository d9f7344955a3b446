//! Batchers and debouncers.

mod autosave;
mod bad_id;
mod deletion;
mod limited_sync;
mod lookups;
