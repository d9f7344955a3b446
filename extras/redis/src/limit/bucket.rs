use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mtaio::__private::RunToCompletion;
use mtaio::ConfigError;
use mtaio::keyed::InUse;
use mtaio::limit::{Rate, RateLimiter, RateSettings, RateStats};
use mtaio::time::{Elapsed, sleep_until};
use mtaio_runtime::{Ambient, Instant, Runtime};
use parking_lot::Mutex;

use super::adjust::Unsent;
use super::agreement::Terms;
use super::builder::Fallback;
use super::queue::{Queue, Ticket};
use super::server::Server;
use crate::eviction::Purpose;
use crate::protocol::script::Script;

const TAKE_TOKENS: Script =
    Script::new(include_str!("take_tokens.lua"), "b9edc3479d326bd034284fb084daf70a26f864ba");

/// The fixed settings. The rate and burst can change, and are in [`Terms`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) batch: u32,
    /// By default, handles that reject calls enforce the whole limit locally, and others refuse.
    pub(super) fallback: Option<Fallback<Rate>>,
}

/// This instance's view of a shared bucket.
pub(super) struct Bucket {
    pub(super) server: Server,
    pub(super) settings: Settings,
    fallback: Fallback<RateLimiter>,
    /// The bucket whose fallback this one shares, because the limiter has too many keys.
    pub(super) fallback_owner: Option<Arc<Self>>,
    /// Its first waiter fetches tokens for all of them.
    pub(super) queue: Arc<Queue>,
    /// That fetch and its owner, between polls.
    pub(super) in_flight: Mutex<Option<(Ticket, Fetch)>>,
    /// The sum of the weights of all waiters.
    wanted: AtomicU64,
    tokens: Mutex<Tokens>,
    /// The end of this instance's latest pause, or of a suspension that the server has reported. In nanoseconds, or 0.
    paused_until: AtomicU64,
    pub(super) unsent: Mutex<Unsent>,
}

/// A call to [`Bucket::fetch`].
pub(super) type Fetch = RunToCompletion<Option<Granted>>;

/// A request for tokens.
pub(super) struct Demand {
    pub(super) wanted: u32,
    /// The minimum useful number of tokens.
    pub(super) least: u32,
    /// How far in advance tokens may be granted.
    pub(super) ahead: Duration,
}

impl Bucket {
    pub(super) fn new(server: Server, settings: Settings) -> Result<Self, ConfigError> {
        let rt = server.runtime();
        let terms = server.terms();
        let fallback = match settings.fallback {
            Some(Fallback::Local(rate)) => {
                Fallback::Local(RateLimiter::new(rt, rate, terms.burst)?)
            }
            Some(Fallback::Admit) => Fallback::Admit,
            Some(Fallback::Refuse) => Fallback::Refuse,
            // `fallback` applies the current settings before each use.
            None => Fallback::Local(RateSettings::default().build(rt)?),
        };
        let queue = Queue::new(rt);
        let tokens = Mutex::new(Tokens::new(terms));
        let (in_flight, wanted, paused_until, unsent) = Default::default();
        Ok(Self {
            server,
            settings,
            fallback,
            fallback_owner: None,
            queue,
            in_flight,
            wanted,
            tokens,
            paused_until,
            unsent,
        })
    }

    fn now(&self) -> Instant {
        self.server.runtime().now()
    }

    /// The local limiter used while the server is unreachable. Its bucket is the same size as the shared one.
    pub(super) fn fallback(&self) -> &Fallback<RateLimiter> {
        if let Some(owner) = &self.fallback_owner {
            return owner.fallback();
        }

        if let Fallback::Local(limiter) = &self.fallback {
            let RateStats { rate, burst, .. } = limiter.stats();
            let wanted = RateSettings {
                rate: self.local_rate().unwrap_or(rate),
                burst: self.server.terms().burst,
            };
            if wanted != (RateSettings { rate, burst }) {
                // It only fails if a key's share would take over 100 years to refill its burst.
                let _checked = limiter.apply(&wanted);
            }
        }
        &self.fallback
    }

    /// The rate of the local fallback. A key with its own rate gets the same fraction of that.
    fn local_rate(&self) -> Option<Rate> {
        match (self.settings.fallback, self.server.key_scale()) {
            (Some(Fallback::Local(share)), None) => Some(share),
            (Some(Fallback::Local(share)), Some(scale)) => {
                Rate::hertz(share.to_hertz() * scale).ok()
            }
            _ => Rate::hertz(self.server.terms().rate).ok(),
        }
    }

    /// Gives the key its own settings, and forgets when tokens were due under the old ones.
    pub(super) fn set_key_terms(&self, terms: Terms) {
        self.server.set_key_terms(terms);
        *self.tokens.lock() = Tokens::new(terms);
    }

    /// Whether dropping it would lose a pause or a local deficit. The rest is on the server.
    pub(super) fn is_in_use(&self) -> bool {
        self.pause_left().is_some()
            || matches!(self.fallback(), Fallback::Local(limiter) if limiter.is_in_use())
    }

    pub(super) fn take(self: &Arc<Self>, weight: u32) -> Option<Granted> {
        let now = self.now();
        let due = self.tokens.lock().take(weight, now)?;
        Some(Granted::new(self, weight, due))
    }

    /// Takes tokens that are usable now and not needed by a waiter, unless it was passed over.
    pub(super) fn take_ready(&self, weight: u32) -> bool {
        let now = self.now();
        let wanted = self.wanted.load(Ordering::Relaxed);
        let are_spare = wanted == 0 || wanted == self.queue.idle_weight();
        are_spare && self.tokens.lock().take_ready(weight, now)
    }

    /// The number of tokens that the waiters still need.
    pub(super) fn missing(&self) -> u32 {
        let now = self.now();
        let wanted = self.wanted.load(Ordering::Relaxed).saturating_sub(self.queue.idle_weight());
        let wanted = u32::try_from(wanted).unwrap_or(u32::MAX);
        wanted.saturating_sub(self.tokens.lock().count(now)).max(1)
    }

    pub(super) fn release(&self, weight: u32) {
        let now = self.now();
        self.tokens.lock().release(weight, now);
    }

    pub(super) fn extend_pause(&self, until: Instant) {
        self.paused_until.fetch_max(until.as_nanos(), Ordering::Relaxed);
    }

    /// The time left of a pause that this instance has requested, or of a suspension that it knows of.
    pub(super) fn pause_left(&self) -> Option<Duration> {
        let until = Some(self.paused_until.load(Ordering::Relaxed)).filter(|until| *until > 0)?;
        Instant::from_nanos(until).checked_duration_since(self.now()).filter(|left| !left.is_zero())
    }

    /// Waits until this instance's pause has ended. Fails immediately if the inherited deadline comes first.
    pub(super) async fn sleep_while_paused(&self) -> Result<(), Elapsed> {
        while let Some(left) = self.pause_left() {
            let until = self.now() + left;
            self.sleep_exactly(until, until).await?;
        }
        Ok(())
    }

    /// Records that the server's next token is due in `micros`.
    pub(super) fn set_next_token(&self, terms: Terms, micros: i64) {
        let now = self.now();
        let mut tokens = self.tokens.lock();
        tokens.set(terms);
        tokens.add(0, micros, now);
    }

    /// Whether the server might have `weight` tokens now.
    pub(super) fn may_have(&self, weight: u32) -> bool {
        let from = self.tokens.lock().ask_from(weight, Duration::ZERO);
        self.is_due(from)
    }

    pub(super) fn is_due(&self, time: Instant) -> bool {
        time <= self.now() + TICK
    }

    /// The time until the server may have `weight` tokens.
    pub(super) fn retry_after(&self, weight: u32) -> Option<Duration> {
        let due = self.tokens.lock().due(weight);
        due.checked_duration_since(self.now()).filter(|after| !after.is_zero())
    }

    /// Fetches tokens from the server, then takes `weight` of them if there are enough.
    pub(super) async fn fetch(self: Arc<Self>, weight: u32, demand: Demand) -> Option<Granted> {
        let terms = self.server.lowest_terms(Purpose::Other).await?;
        // Another instance may have a smaller burst, but the bucket must still be large enough for this call's weight.
        let burst = terms.burst.max(demand.least);
        let spare = self.settings.batch.min(terms.burst) - 1;
        let numbers = [
            (terms.rate / 1e6).to_string(),
            burst.to_string(),
            demand.wanted.to_string(),
            demand.least.to_string(),
            spare.to_string(),
            demand.ahead.as_micros().to_string(),
        ];
        let [count, micros, suspension] =
            self.server.run(&TAKE_TOKENS, &numbers.each_ref().map(String::as_str)).await?;
        let count = u32::try_from(count).unwrap_or_default();
        let now = self.now();
        if let Ok(micros @ 1..) = u64::try_from(suspension) {
            self.extend_pause(now.saturating_add(Duration::from_micros(micros)));
        }
        let due = {
            let mut tokens = self.tokens.lock();
            tokens.set(terms);
            tokens.add(count, micros, now);
            tokens.take(weight, now)?
        };
        Some(Granted::new(&self, weight, due))
    }

    /// Sleeps while most of the tokens that the server can grant in advance are already reserved.
    pub(super) async fn sleep_until_some_are_free(&self) -> Result<(), Elapsed> {
        // Jitter keeps instances from retrying in lockstep.
        let jitter = self.server.runtime().entropy() as f64 / u64::MAX as f64;
        let ahead = AHEAD / 2 + (AHEAD / 4).mul_f64(jitter);
        let (from, due) = {
            let tokens = self.tokens.lock();
            (tokens.ask_from(1, ahead), tokens.due(1))
        };
        self.sleep(from, due).await
    }

    /// Waits until `time`. Fails immediately if the inherited deadline is before `due`.
    pub(super) async fn sleep(&self, time: Instant, due: Instant) -> Result<(), Elapsed> {
        if self.is_due(time) { Ok(()) } else { self.sleep_exactly(time, due).await }
    }

    async fn sleep_exactly(&self, time: Instant, due: Instant) -> Result<(), Elapsed> {
        let rt = self.server.runtime();
        let ambient = Ambient::current();
        if ambient.deadline().is_some_and(|deadline| deadline < due) {
            // Report a deadline that expires now, with the inherited deadline's name.
            let name = ambient.deadline_name();
            let over = ambient.with_named_deadline(rt.now(), name);
            return over.enter(|| sleep_until(rt, Instant::MAX)).await;
        }
        sleep_until(rt, time).await
    }
}

/// Tokens granted to a caller. Dropping them passes them on to later callers.
pub(super) struct Granted {
    bucket: Arc<Bucket>,
    weight: u32,
    due: Instant,
}

impl Granted {
    pub(super) fn new(bucket: &Arc<Bucket>, weight: u32, due: Instant) -> Self {
        Self { bucket: Arc::clone(bucket), weight, due }
    }

    /// The time from which the tokens may be used.
    pub(super) const fn due(&self) -> Instant {
        self.due
    }

    /// Uses the tokens.
    pub(super) fn spend(mut self) {
        self.weight = 0;
    }
}

impl Drop for Granted {
    fn drop(&mut self) {
        if self.weight > 0 {
            self.bucket.release(self.weight);
        }
    }
}

/// Counts a waiting caller until it is dropped.
pub(super) struct Waiter<'a> {
    wanted: &'a AtomicU64,
    weight: u64,
}

impl<'a> Waiter<'a> {
    pub(super) fn new(bucket: &'a Bucket, weight: u32) -> Self {
        let (wanted, weight) = (&bucket.wanted, weight.into());
        wanted.fetch_add(weight, Ordering::Relaxed);
        Self { wanted, weight }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.wanted.fetch_sub(self.weight, Ordering::Relaxed);
    }
}

/// Tokens that this instance has fetched but not used.
///
/// The server grants tokens up to [`AHEAD`] early, so each has a time before which it must not be used. Times are
/// nanoseconds on the local clock, and may be negative.
struct Tokens {
    /// The time between two tokens.
    period: i128,
    /// How long unused tokens are kept. This is the refill time of the server's bucket, after which the server would
    /// have discarded them too.
    keep: i128,
    count: u32,
    /// When the first token becomes usable.
    first: i128,
    until: i128,
    /// When the server's next token is due, as of its last reply. Other instances can only make this later.
    next: i128,
    replied: i128,
}

/// How far in advance the server grants tokens. This must exceed a round trip plus timer delay. It also bounds the
/// tokens lost in a crash.
pub(super) const AHEAD: Duration = Duration::from_millis(200);

/// The timer resolution. Tokens may be used up to this much early.
const TICK: Duration = Duration::from_millis(1);

/// How long after a reply [`Tokens::next`] is trusted. The key may have been deleted on the server since then.
const TRUSTED: Duration = Duration::from_secs(1);

const fn nanos(time: Instant) -> i128 {
    time.as_nanos() as i128
}

fn instant(nanos: i128) -> Instant {
    Instant::from_nanos(u64::try_from(nanos.max(0)).unwrap_or(u64::MAX))
}

impl Tokens {
    fn new(terms: Terms) -> Self {
        let (period, keep) = (0, 0);
        let mut tokens =
            Self { period, keep, count: 0, first: 0, until: 0, next: 0, replied: i128::MIN };
        tokens.set(terms);
        tokens
    }

    fn set(&mut self, Terms { rate, burst }: Terms) {
        self.period = (1e9 / rate).round() as i128;
        self.keep = (self.period * i128::from(burst)).max(AHEAD.as_nanos().cast_signed());
    }

    /// Takes `weight` tokens if there are enough, and returns when the last one becomes usable.
    fn take(&mut self, weight: u32, now: Instant) -> Option<Instant> {
        self.count = self.count(now).checked_sub(weight)?;
        self.first += i128::from(weight) * self.period;
        Some(instant(self.first - self.period))
    }

    /// Like [`take`](Self::take), but only if all of those tokens are due.
    fn take_ready(&mut self, weight: u32, now: Instant) -> bool {
        let last = self.first + i128::from(weight.saturating_sub(1)) * self.period;
        last <= nanos(now + TICK) && self.take(weight, now).is_some()
    }

    /// Returns the number of tokens, after discarding expired ones.
    fn count(&mut self, now: Instant) -> u32 {
        if nanos(now) > self.until {
            self.count = 0;
        }
        self.count
    }

    /// Puts unused tokens back.
    fn release(&mut self, weight: u32, now: Instant) {
        let count = self.count(now);
        if count == 0 {
            self.first = nanos(now).max(self.first);
        }
        self.count = count.saturating_add(weight);
        self.first -= i128::from(weight) * self.period;
        self.keep_from(now);
    }

    /// Adds `count` tokens, the first of which is due in `micros`. If `count` is 0, `micros` is when the server's next
    /// token is due.
    fn add(&mut self, count: u32, micros: i64, now: Instant) {
        let first = nanos(now) + i128::from(micros) * 1_000;
        self.replied = nanos(now);
        self.next = first + i128::from(count) * self.period;
        if count > 0 {
            // Schedule leftover tokens just before the new ones. This never makes them usable earlier than they were.
            let left = self.count(now);
            self.first = first - i128::from(left) * self.period;
            self.count = left.saturating_add(count);
            self.keep_from(now);
        }
    }

    fn keep_from(&mut self, now: Instant) {
        let last = self.first + i128::from(self.count) * self.period;
        self.until = last.max(nanos(now)) + self.keep;
    }

    /// The earliest time at which the server can have `weight` tokens.
    fn due(&self, weight: u32) -> Instant {
        instant(self.next + i128::from(weight.saturating_sub(1)) * self.period)
    }

    /// The earliest time at which the server can grant `weight` tokens that are due `ahead` later.
    fn ask_from(&self, weight: u32, ahead: Duration) -> Instant {
        let due = self.due(weight).saturating_sub(ahead);
        due.min(instant(self.replied.saturating_add(TRUSTED.as_nanos().cast_signed())))
    }
}
