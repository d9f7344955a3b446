//! Rate and concurrency limits.

mod accept_loop;
mod bounded_concurrency;
mod coarse_timers;
mod per_host;
mod plans;
mod shared;
mod turns;
mod urgent_calls;
mod vendor_quota;
