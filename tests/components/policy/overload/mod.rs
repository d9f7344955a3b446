//! Whole policies keep a service useful during an overload, and recover from it.
//!
//! `--include-ignored --nocapture` prints the scores, and `MTAIO_MORE_SEEDS=1` runs all seeds.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod adaptive_recovery;
mod caches;
mod differential;
mod emptied_cache;
mod endpoints;
mod impatient_callers;
mod outliving;
mod pauses;
mod scenarios;
mod scores;
mod seeded;
mod slowdown;
