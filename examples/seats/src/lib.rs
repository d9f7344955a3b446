//! An axum service that runs unchanged on tokio, on smol and in the simulator.
//!
//! A [`Service`] returns the number of seats of an aircraft. It has a cache in front of a slow and
//! unreliable [`Store`], emits an event when an aircraft changes, exports metrics, and raises an
//! alert when the store is down.
//!
//! - [`run`] is the whole program: server, background task, [`self_test`] and graceful shutdown. `tokio-service` and
//!   `smol-service` only choose the runtime.
//! - [`instance`] is the distributed variant. Instances share a cache and a rate limit in Redis, and get their data
//!   from the upstream [`Fleet`]. `simulated-service` tests them under partitions and crashes.

mod args;
mod backend;
mod fleet;
mod front;
mod instance;
mod metrics;
mod page;
pub mod reply;
mod routes;
mod run;
mod self_test;
mod service;
mod statistics;
mod store;

pub use self::args::{Args, exit_code};
pub use self::backend::{AircraftChanged, Backend, BackendError};
pub use self::fleet::Fleet;
pub use self::front::Front;
pub use self::instance::{FailedRemoval, instance};
pub use self::metrics::Metrics;
pub use self::page::{Page, PageError};
pub use self::run::run;
pub use self::self_test::{SelfTestError, self_test};
pub use self::service::Service;
pub use self::statistics::Statistics;
pub use self::store::{Condition, Fault, Store};
