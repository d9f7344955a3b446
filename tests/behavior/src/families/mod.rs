//! A family is a program whose shape and settings are choices.

#[cfg(feature = "batch-writer")]
mod batch_writer;
mod batcher;
mod broker;
mod cache;
mod debouncer;
mod endpoints;
mod event;
mod executor;
mod impatient;
mod job_pool;
mod jobs;
mod load;
mod monitor;
mod observable;
mod per_key;
mod pipeline;
mod policy;
mod poller;
mod rate;
mod scope;
mod settings;
mod shared_cache;
mod shared_limit;
mod stream;
mod supervisor;

use crate::world::Program;

pub(crate) struct Family {
    pub(crate) name: &'static str,
    /// How many of its programs the gate compares.
    pub(crate) seeds: u32,
    pub(crate) run: Program,
}

pub(crate) const FAMILIES: &[Family] = &[
    #[cfg(feature = "batch-writer")]
    Family { name: "batch_writer", seeds: 500, run: |w| Box::pin(batch_writer::run(w)) },
    Family { name: "batcher", seeds: 300, run: |w| Box::pin(batcher::run(w)) },
    Family { name: "broker", seeds: 300, run: |w| Box::pin(broker::run(w)) },
    Family { name: "cache", seeds: 500, run: |w| Box::pin(cache::run(w)) },
    Family { name: "crowded", seeds: 80, run: |w| Box::pin(monitor::crowded(w)) },
    Family { name: "debouncer", seeds: 1_000, run: |w| Box::pin(debouncer::run(w)) },
    Family { name: "drain", seeds: 400, run: |w| Box::pin(pipeline::drain::run(w)) },
    Family { name: "endpoints", seeds: 400, run: |w| Box::pin(endpoints::run(w)) },
    Family { name: "event", seeds: 300, run: |w| Box::pin(event::run(w)) },
    Family { name: "executor", seeds: 400, run: |w| Box::pin(executor::run(w)) },
    Family { name: "impatient", seeds: 120, run: |w| Box::pin(impatient::run(w)) },
    Family { name: "job_backlog", seeds: 60, run: |w| Box::pin(job_pool::backlog(w)) },
    Family { name: "job_pool", seeds: 200, run: |w| Box::pin(job_pool::run(w)) },
    Family { name: "jobs", seeds: 200, run: |w| Box::pin(jobs::run(w)) },
    Family { name: "load", seeds: 300, run: |w| Box::pin(load::run(w)) },
    Family { name: "monitor", seeds: 100, run: |w| Box::pin(monitor::run(w)) },
    Family { name: "observable", seeds: 100, run: |w| Box::pin(observable::run(w)) },
    Family { name: "per_key", seeds: 300, run: |w| Box::pin(per_key::run(w)) },
    Family { name: "pipeline", seeds: 4_000, run: |w| Box::pin(pipeline::run(w)) },
    Family { name: "policy", seeds: 500, run: |w| Box::pin(policy::run(w)) },
    Family { name: "poller", seeds: 60, run: |w| Box::pin(poller::run(w)) },
    Family { name: "rate", seeds: 200, run: |w| Box::pin(rate::run(w)) },
    Family { name: "redis_cache", seeds: 200, run: |w| Box::pin(shared_cache::on_redis(w)) },
    Family { name: "scope", seeds: 400, run: |w| Box::pin(scope::run(w)) },
    Family { name: "sessions", seeds: 200, run: |w| Box::pin(shared_cache::sessions(w)) },
    Family { name: "settings", seeds: 300, run: |w| Box::pin(settings::run(w)) },
    Family { name: "shared_cache", seeds: 250, run: |w| Box::pin(shared_cache::in_memory(w)) },
    Family { name: "shared_limit", seeds: 150, run: |w| Box::pin(shared_limit::run(w)) },
    Family { name: "slowdown", seeds: 100, run: |w| Box::pin(load::slowdown(w)) },
    Family { name: "stream", seeds: 2_000, run: |w| Box::pin(stream::run(w)) },
    Family { name: "supervisor", seeds: 1_000, run: |w| Box::pin(supervisor::run(w)) },
];
