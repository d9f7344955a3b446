//! Batchers and debouncers.

mod autosave;
mod bad_id;
mod limited_sync;
mod lookups;
