use std::error::Error;
use std::sync::Mutex;
use std::time::Duration;

use mtaio_runtime::Instant;

use super::broker::Reply;
use crate::contain::{contain, discard};
use crate::log::{self, LogLimit};
use crate::sync::lock;

const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Statistics of a [`BrokerSource`](crate::pipeline::BrokerSource), across all of its runs.
///
/// `fetched` is the sum of `in_flight`, `finished`, `retried`, `dead`, `released` and `lost`. A
/// reply is counted once it has succeeded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerStats {
    /// Messages fetched, including redeliveries.
    pub fetched: u64,
    /// Messages that are waiting, being processed, or being replied to.
    pub in_flight: u64,
    /// Messages that were processed and acknowledged.
    pub finished: u64,
    /// Failed attempts that the broker will retry.
    pub retried: u64,
    /// Dead letters. Unlike [`ServeReport::given_up`](crate::pipeline::ServeReport::given_up), this
    /// includes the messages that ran out of attempts or deliveries.
    pub dead: u64,
    /// Messages that were returned to the broker unprocessed.
    pub released: u64,
    /// Messages whose lease expired, or whose reply failed. The broker may redeliver them.
    pub lost: u64,
    /// Renewals of a lease.
    pub renewals: u64,
    /// Calls to the broker that failed or timed out.
    pub errors: u64,
}

/// Counts what happens to a source's messages, and logs errors and losses at a bounded rate.
pub(super) struct Recorder {
    stats: Mutex<BrokerStats>,
    error_log: Mutex<LogLimit>,
    loss_log: Mutex<LogLimit>,
}

impl Default for Recorder {
    fn default() -> Self {
        let limit = || Mutex::new(LogLimit::new(LOG_INTERVAL));
        Self { stats: Mutex::default(), error_log: limit(), loss_log: limit() }
    }
}

impl Recorder {
    pub(super) fn stats(&self) -> BrokerStats {
        *lock(&self.stats)
    }

    pub(super) fn fetched(&self) {
        let mut stats = lock(&self.stats);
        stats.fetched += 1;
        stats.in_flight += 1;
    }

    pub(super) fn replied(&self, reply: Reply<'_>) {
        let mut stats = lock(&self.stats);
        match reply {
            Reply::Done => stats.finished += 1,
            Reply::Working => stats.renewals += 1,
            Reply::Retry(_) => stats.retried += 1,
            Reply::Dead(_) => stats.dead += 1,
            Reply::Release => stats.released += 1,
        }
        if !matches!(reply, Reply::Working) {
            stats.in_flight -= 1;
        }
    }

    pub(super) fn lost(&self, now: Instant, reason: &str) {
        let lost = {
            let mut stats = lock(&self.stats);
            stats.in_flight -= 1;
            stats.lost += 1;
            stats.lost
        };

        if lock(&self.loss_log).admits(now) {
            log::broker_message_lost(reason, lost);
        }
    }

    pub(super) fn failed(&self, now: Instant, call: &str, error: &(dyn Error + 'static)) {
        let errors = {
            let mut stats = lock(&self.stats);
            stats.errors += 1;
            stats.errors
        };

        if lock(&self.error_log).admits(now) {
            // Formatting the error runs user code.
            discard(contain(|| log::broker_failed(call, error, errors)));
        }
    }
}
