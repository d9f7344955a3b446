use std::time::Duration;

use mtaio_runtime::{DynRuntime, Runtime};

use super::broker::Broker;
use super::settings::Settings;
use super::source::BrokerSource;
use crate::config::{ConfigError, MAX_DURATION, check};
use crate::macros::debug_shows;
use crate::time::{Backoff, Jitter};

/// Builds a [`BrokerSource`].
#[must_use = "a builder does nothing until you call `build`"]
pub struct BrokerSourceBuilder<B> {
    broker: B,
    lease: Option<Duration>,
    max_attempts: u32,
    max_deliveries: Option<u32>,
    backoff: Backoff,
}

const MIN_LEASE: Duration = Duration::from_millis(100);

/// How far the default `max_deliveries` lies above `max_attempts`.
const SPARE_DELIVERIES: u32 = 10;

impl<B: Broker> BrokerSource<B> {
    /// Starts building a source. If the broker's messages have a lease, be sure to
    /// [set it](BrokerSourceBuilder::lease).
    pub const fn builder(broker: B) -> BrokerSourceBuilder<B> {
        let backoff = Backoff::exponential(Duration::from_secs(1))
            .with_max(Duration::from_hours(1))
            .with_jitter(Jitter::Equal);
        BrokerSourceBuilder { broker, lease: None, max_attempts: 20, max_deliveries: None, backoff }
    }
}

impl<B: Broker> BrokerSourceBuilder<B> {
    /// Sets how long the broker waits for a reply before it redelivers a message. This doesn't
    /// configure the broker, so pass the value that it uses. Default: no lease, as on RabbitMQ.
    ///
    /// On NATS, that is the consumer's `ack_wait`. A consumer's `backoff` replaces its `ack_wait`,
    /// so leave that unset and use [`backoff`](Self::backoff) instead.
    ///
    /// A lease is renewed once a quarter of it has passed, so work may take longer. If it expires
    /// anyway, the message's work is cancelled.
    #[doc(alias = "ack_wait", alias = "visibility timeout")]
    pub const fn lease(mut self, lease: Duration) -> Self {
        self.lease = Some(lease);
        self
    }

    /// Sets the number of attempts. A message that fails on this [attempt](Broker::attempt), or
    /// later, becomes a dead letter. Default: 20, which takes about 6 hours.
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.max_attempts = attempts;
        self
    }

    /// Sets the last [attempt](Broker::attempt) that is processed. A later delivery becomes a dead
    /// letter without entering the pipeline, which stops a message that keeps crashing the
    /// process. Default: 10 more than `max_attempts`.
    ///
    /// Leave room for releases and lost leases, if the broker counts them. Turn off the broker's
    /// own delivery limit, which can delete a message before it becomes a dead letter.
    #[doc(alias = "poison message")]
    pub const fn max_deliveries(mut self, deliveries: u32) -> Self {
        self.max_deliveries = Some(deliveries);
        self
    }

    /// Sets the delay between attempts. An error's [`retry_after`](crate::Retryable::retry_after)
    /// can extend the delay to at most an hour. Default: exponential from 1 s to 1 h, with
    /// [`Jitter::Equal`].
    pub const fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = backoff;
        self
    }

    /// Builds the source without contacting the broker.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `max_attempts` is 0, `max_deliveries` isn't above it, `lease` isn't
    /// between 100 ms and 100 years, or the backoff is invalid.
    pub fn build<R: Runtime>(self, rt: &R) -> Result<BrokerSource<B>, ConfigError> {
        let Self { broker, lease, max_attempts, max_deliveries, backoff } = self;

        backoff.validate()?;
        check(max_attempts > 0, "max_attempts", max_attempts, "1 or more")?;
        if let Some(max) = max_deliveries {
            check(max > max_attempts, "max_deliveries", max, "more than `max_attempts`")?;
        }
        if let Some(lease) = lease {
            let is_valid = (MIN_LEASE..=MAX_DURATION).contains(&lease);
            check(is_valid, "lease", format_args!("{lease:?}"), "100 ms to 100 years")?;
        }

        let max_deliveries =
            max_deliveries.unwrap_or(max_attempts.saturating_add(SPARE_DELIVERIES));
        let settings = Settings { lease, max_attempts, max_deliveries, backoff };
        Ok(BrokerSource::new(DynRuntime::new(rt), broker, settings))
    }
}

debug_shows! {
    [B] BrokerSourceBuilder[B] {
        lease: lease, max_attempts: max_attempts, max_deliveries: max_deliveries, backoff: backoff
    }
}
