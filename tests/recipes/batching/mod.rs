//! Batchers and debouncers.
