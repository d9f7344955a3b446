//! The components of mtaio, each behind a Cargo feature, for libraries that want to keep their dependencies small.
//!
//! Applications should depend on `mtaio`, which re-exports everything under the same paths. A library enables only what
//! it needs:
//!
//! ```toml
//! mtaio-core = { path = "../mtaio/core", features = ["policy"] }
//! ```
//!
//! | feature | module | also enables |
//! | --- | --- | --- |
//! | none | [`time`]: timeouts, deadlines, intervals, backoff | |
//! | `cache` | `cache`: `TtlCache`, shared and layered caches | `event`, `limit`, `policy` |
//! | `event` | `event`: event emitters and topics | `queue` |
//! | `executor` | `executor`: task groups, cancellation | |
//! | `keyed` | `keyed`: one component per key, such as a breaker per host | |
//! | `lease` | `lease`: leader election, distributed locks, at-most-once work | `cache`, `monitor`, `supervisor` |
//! | `limit` | `limit`: rate and concurrency limits | |
//! | `monitor` | `monitor`: metrics, alerts, the live page | `event`, `executor`, `keyed`, `queue` |
//! | `observable` | `observable`: values that can be watched | |
//! | `pipeline` | `pipeline`: stages with parallelism, retries and dead letters | `executor`, `policy`, `stream` |
//! | `policy` | `policy`: retry, circuit breaker, hedging, fallback | `keyed`, `limit`, `queue` |
//! | `queue` | `queue`: bounded queues, latches | |
//! | `scope` | `scope`: close resources in reverse order | |
//! | `settings` | `settings`: service settings as plain data | `cache`, `limit`, `policy` |
//! | `stream` | `stream`: windows, batches, parallel calls | `queue` |
//! | `supervisor` | `supervisor`: background tasks that are restarted | `executor` |
//! | `full` | all of them, and `Error` | |
//! | `json`, `serde`, `tower`, `tracing` | as in `mtaio` | |
//!
//! With only `policy` enabled, a program compiles 13 additional crates, which takes 6 s on 2 cores. With every feature
//! enabled, the build takes 16 s.
//!
//! Features are additive, none is enabled by default, and none selects a runtime. A library takes the runtime as a
//! parameter, `rt: &impl Runtime`; see `mtaio::guide::libraries` for an example. Its users supply one from
//! `mtaio-tokio`, `mtaio-smol` or another adapter. The types are the same as in `mtaio`.
//!
//! ```
//! # #[cfg(feature = "policy")]
//! # mod client {
//! use mtaio_core::policy::{BoxPolicy, Policy, PolicyError, Retry};
//! use mtaio_core::{ConfigError, Runtime};
//!
//! /// A client that repeats what failed on the way. Its users choose the runtime.
//! pub struct Client(BoxPolicy<u32, std::io::Error>);
//!
//! impl Client {
//!     pub fn new(rt: &impl Runtime) -> Result<Self, ConfigError> {
//!         Ok(Self(Policy::builder(rt).retry(Retry::builder().build()?).build()?.boxed()))
//!     }
//!
//!     pub async fn seats(&self) -> Result<u32, PolicyError<std::io::Error>> {
//!         self.0.run(async |_attempt| Ok(42)).await // Your request.
//!     }
//! }
//! # }
//! ```

#![cfg_attr(docsrs, feature(doc_cfg))]
// Some shared helpers are unused unless the components that need them are enabled.
#![cfg_attr(
    not(feature = "full"),
    allow(dead_code, unreachable_pub, unused_imports, unused_macros)
)]

#[cfg(feature = "cache")]
pub mod cache;
pub mod callback;
mod causes;
pub mod config;
mod contain;
#[cfg(feature = "full")]
pub mod error;
#[cfg(feature = "event")]
pub mod event;
#[cfg(feature = "executor")]
pub mod executor;
mod format;
#[cfg(feature = "http")]
#[doc(hidden)]
pub mod http;
#[cfg(feature = "keyed")]
pub mod keyed;
#[cfg(feature = "lease")]
pub mod lease;
#[cfg(feature = "limit")]
pub mod limit;
mod liveness;
mod log;
#[cfg(feature = "monitor")]
pub mod monitor;
#[cfg(feature = "observable")]
pub mod observable;
#[cfg(feature = "pipeline")]
pub mod pipeline;
#[cfg(feature = "policy")]
pub mod policy;
#[cfg(feature = "queue")]
pub mod queue;
pub mod retryable;
#[cfg(feature = "scope")]
pub mod scope;
#[cfg(feature = "settings")]
pub mod settings;
#[cfg(feature = "stream")]
pub mod stream;
#[cfg(feature = "supervisor")]
pub mod supervisor;
mod sync;
pub mod time;

#[cfg(feature = "net")]
pub use mtaio_runtime::{Accept, DynListener, DynNetwork, DynStream, Network};
pub use mtaio_runtime::{
    Ambient, DynRuntime, Instant, JoinError, Runtime, RuntimeExt, Task, TaskName,
};

#[cfg(feature = "cache")]
pub use crate::cache::TtlCache;
pub use crate::causes::with_causes;
pub use crate::config::ConfigError;
#[cfg(feature = "full")]
pub use crate::error::Error;
#[cfg(feature = "event")]
pub use crate::event::EventEmitter;
#[cfg(feature = "executor")]
pub use crate::executor::{CancellationToken, TaskExecutor};
#[doc(hidden)]
pub use crate::retryable::verdict::{Deferral, provide_verdict};
pub use crate::retryable::{GiveUp, RetryAfter, Retryable};
#[cfg(feature = "scope")]
pub use crate::scope::ResourceScope;
#[cfg(feature = "stream")]
pub use crate::stream::StreamExt;
