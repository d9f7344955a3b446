//! Every row of "Deploying changes": its steps are safe, and the harm that it names really happens.
//!
//! `fleet` is the harness. The tests of `mtaio-postgres` include it too, with `journal`, `app` and
//! `payments`, so these four use only the crates that both packages have.

mod app;
mod caches;
mod fleet;
mod idempotency;
mod jobs;
mod journal;
mod limits;
mod payments;
mod programs;
mod real_redis;
mod schedules;
mod settings;
mod streams;
