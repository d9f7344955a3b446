//! Guarantees and remedies that the guide states without a program, each with its conditions.

mod breakers;
mod caches;
mod deadlines;
mod events;
mod failover;
mod http;
mod jobs;
mod limits;
mod missed_runs;
mod pipelines;
mod priorities;
mod redis;
mod retries;
mod shared_caches;
mod slow_links;
mod statics;
mod stopping;
mod unpolled_calls;
mod wrong_clocks;
