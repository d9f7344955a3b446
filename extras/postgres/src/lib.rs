//! PostgreSQL for mtaio, on any runtime.
//!
//! - [`PostgresJobs`] stores the queues of `mtaio-jobs`. It can push a job inside your transaction, so that the job exists
//!   exactly when your row does.
//! - [`PostgresNode`] stores leases, at-most-once claims and `Idempotency-Key` records.
//!
//! Both keep their tables in one [`Schema`], which they create with `migrate`. They need PostgreSQL 14 or later. Start with the
//! guide's [PostgreSQL] page.
//!
//! For your own queries, [`is_permanent`] and [`give_up_if_invalid`] recognize the errors that a retry can't fix.
//!
//! # Examples
//!
//! With the `sqlx-0_9` feature, this stores an order and the job for its receipt together:
//!
#![cfg_attr(feature = "sqlx-0_9", doc = "```no_run")]
#![cfg_attr(not(feature = "sqlx-0_9"), doc = "```ignore")]
//! use mtaio_jobs::{Job, JobKind, Jobs};
//! use mtaio_postgres::{PostgresJobs, PushInTx};
//! use mtaio_tokio::Tokio;
//! use serde::{Deserialize, Serialize};
//! use sqlx::PgPool;
//!
//! #[derive(Serialize, Deserialize)]
//! struct Receipt { order: i64 }
//!
//! impl JobKind for Receipt {
//!     const NAME: &str = "receipts";
//! }
//!
//! async fn send(receipt: Job<Receipt>, _pool: PgPool) -> anyhow::Result<()> {
//!     println!("sending the receipt for order {}", receipt.order);
//!     Ok(())
//! }
//!
//! #[tokio::main]
//! async fn main() -> anyhow::Result<()> {
//!     let rt = Tokio::current()?;
//!     let url = "postgres://localhost/shop";
//!     // The store gets a pool of its own.
//!     let store = PostgresJobs::builder(PgPool::connect(url).await?).listen().build(&rt)?;
//!     store.migrate().await?;
//!     let jobs = Jobs::<PgPool>::builder(&rt, store).register(send).build()?;
//!
//!     let pool = PgPool::connect(url).await?;
//!     let mut tx = pool.begin().await?;
//!     sqlx::query("insert into orders (id) values (7)").execute(&mut *tx).await?;
//!     jobs.push(&Receipt { order: 7 }).in_tx(&mut tx).await?;
//!     tx.commit().await?;
//!
//!     jobs.workers(8, pool).await.into_result()?;
//!     Ok(())
//! }
//! ```
//!
//! # Drivers and Cargo features
//!
//! The logic lives in SQL functions, and your driver does the connecting, TLS, login and pooling. Enable the feature that
//! names your driver's version. For any other driver, implement the traits in [`driver`].
//!
//! | feature | adds |
//! | --- | --- |
//! | `sqlx-0_9` | sqlx's pools, connections and transactions |
//! | `tokio-postgres-0_7` | tokio-postgres' clients and transactions |
//! | `deadpool-postgres-0_15` | deadpool-postgres' pools, and tokio-postgres' types |
//! | `diesel-async-0_10` | diesel-async's connections and deadpool pools |
//! | `tracing` | warnings when wakeups are unavailable, no call completes, or the pool is jammed |
//!
//! [PostgreSQL]: ../mtaio/guide/postgres/index.html

#![cfg_attr(docsrs, feature(doc_cfg))]

mod abandoned;
mod database;
pub mod driver;
mod error;
mod jam;
mod jobs;
mod log;
mod node;
mod permanent;
mod schema;
mod unfinished;

pub use self::error::PostgresError;
pub use self::jobs::{FinishError, JobsInTx, PostgresJobs, PostgresJobsBuilder, PushInTx};
pub use self::node::{PostgresNode, PostgresNodeBuilder};
pub use self::permanent::{give_up_if_invalid, is_permanent};
pub use self::schema::Schema;

#[cfg(all(doctest, feature = "_tests"))]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(all(doctest, feature = "_tests"))]
#[doc = include_str!("../../../docs/jobs/postgres.md")]
struct Guide;

#[cfg(all(doctest, feature = "_tests"))]
#[doc = concat!("```\n", include_str!("../../../examples/recipes/postgres_finish_in.rs"), "```")]
struct FinishInRecipe;

#[cfg(all(doctest, feature = "_tests"))]
#[doc = concat!("```rust,no_run\n", include_str!("../../../examples/recipes/jobs_invalidate_cache.rs"), "```")]
#[doc = concat!("```rust,no_run\n", include_str!("../../../examples/recipes/jobs_settle_in_postgres.rs"), "```")]
struct JobRecipes;
