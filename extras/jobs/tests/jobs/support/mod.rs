//! Helpers and workloads. The tests of `mtaio-redis` include some of these files.

pub(crate) mod clock;
pub(crate) mod direct;
pub(crate) mod faulty;
pub(crate) mod instance;
pub(crate) mod marked;
pub(crate) mod operated;
pub(crate) mod proxy;
pub(crate) mod scenarios;
pub(crate) mod simulated;
pub(crate) mod stores;
pub(crate) mod unpolled;
#[allow(dead_code, reason = "the Redis tests use the rest")]
pub(crate) mod witness;
