//! Tests with real servers. They need PostgreSQL's `initdb` and `pg_ctl`: see `mtaio_test::postgres`.

#![allow(clippy::expect_used, reason = "a test may fail")]

#[path = "../../../jobs/tests/jobs/admin/confirmed.rs"]
#[allow(clippy::unwrap_used, reason = "a test may fail")]
mod confirmed;
mod driver_error;
mod failovers;
mod give_up_if;
mod handler_pool;
mod internal_errors;
mod jams;
mod jobs;
mod leftovers;
mod migrations;
mod mistakes;
mod node;
mod old_release;
mod poolers;
mod process;
#[path = "../../../jobs/tests/jobs/promises/mod.rs"]
#[allow(clippy::unwrap_used, reason = "a test may fail")]
mod promises;
mod proxy;
mod secrets;
mod server;
mod session_timeouts;
mod stalls;
mod unfinished;
mod unpolled;
mod usage_writer;
mod versions;
