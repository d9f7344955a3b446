//! PostgreSQL for mtaio, on any runtime.
//!
//! - [`PostgresJobs`] stores the queues of `mtaio-jobs`. It can push a job inside your transaction, so that the job exists
//!   exactly when your row does.
//! - [`PostgresNode`] stores leases, at-most-once claims and `Idempotency-Key` records.
//!
//! Both keep their tables in one [`Schema`], which they create with `migrate`. They need PostgreSQL 14 or later. The guide is
//! `mtaio::guide::postgres`.
//!
//! # Drivers
//!
//! The logic lives in SQL functions, and your driver does the connecting, TLS, login and pooling. Enable the feature that
//! names your driver's version, such as `sqlx-0_9`: `mtaio::guide::features` lists them all. For any other driver,
//! implement the traits in [`driver`].

#![cfg_attr(docsrs, feature(doc_cfg))]

mod abandoned;
mod database;
pub mod driver;
mod error;
mod jobs;
mod log;
mod node;
mod schema;

pub use self::error::PostgresError;
pub use self::jobs::{FinishError, JobsInTx, PostgresJobs, PostgresJobsBuilder, PushInTx};
pub use self::node::{PostgresNode, PostgresNodeBuilder};
pub use self::schema::Schema;

#[cfg(all(doctest, feature = "_tests"))]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(all(doctest, feature = "_tests"))]
#[doc = include_str!("../../docs/jobs/postgres.md")]
struct Guide;

#[cfg(all(doctest, feature = "_tests"))]
#[doc = include_str!("../../docs/jobs/jobs_recipes.md")]
struct RecipesGuide;
