//! Settings files: parsing and hot reload.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a test may fail")]

mod edits;
mod files;
mod hot_reload;
#[cfg(feature = "serde")]
mod parsing;
mod reload_every;
