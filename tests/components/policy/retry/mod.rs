//! Retries: attempts, backoff, classified errors and budgets.

#![allow(clippy::expect_used, unreachable_pub, reason = "a test may fail, and is no library")]

mod budget;
mod costs;
mod deadline;
mod give_up_if;
mod listener;
mod retry_after;
mod run;
mod settings;
mod without_delay;

use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
