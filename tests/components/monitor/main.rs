//! Metrics, alerts and the profiler.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod alerts;
mod allocations;
mod cache_nodes;
mod cgroups;
mod collectors;
mod dead_rules;
mod delivery;
mod exposition;
mod full_pool;
mod histogram;
mod history;
mod lag;
#[cfg(feature = "tracing")]
mod logs;
mod lower_bounds;
mod matching;
mod monitor;
mod new_series;
mod page;
mod parser;
mod per_key;
mod pipeline_stages;
mod pipelines;
mod policies;
mod problems;
mod proc;
mod process;
mod profiler;
mod progress;
mod python;
mod recent_percentile;
mod recurring;
mod reference;
mod registry;
mod scrapes;
mod shutdown;
mod signals;
mod stats;
mod supervised_tasks;
mod symptoms;
mod system;
mod threads;
mod thresholds;
mod traces;
#[cfg(feature = "tracing")]
mod tracing;
mod unreadable;
mod window;
