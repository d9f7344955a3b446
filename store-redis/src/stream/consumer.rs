use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use mtaio_core::cache::NodeError;
use mtaio_core::pipeline::Source;
use mtaio_core::pipeline::errors::Outcome;
use mtaio_core::{CancellationToken, Retryable};
use mtaio_runtime::{Ambient, Instant, Runtime, TaskName};
use parking_lot::Mutex;

use super::builder::{ConsumerBuilder, Settings};
use super::entry::{Entry, Fields};
use super::error::StreamError;
use super::group::{Group, Held, Hold, Letter, Look, Seen, TakenEntry, is_no_group};
use super::held::{HeldEntries, Lease};
use super::id::Id;
use super::node::StreamNode;
use super::stats::StreamStats;
use super::{keeper, log};
use crate::finished::Finished;

/// A consumer in a consumer group of a stream, as the source of a [pipeline](mtaio_core::pipeline).
///
/// All instances of a service build one with the same stream and group, and share the entries. Each entry is
/// acknowledged when the pipeline has finished it, and repeated after a failure. See the [module](super) for an
/// example, and for what is guaranteed.
///
/// Clones are handles to the same consumer. When the last one is dropped, its entries are no longer kept from others.
#[doc(alias = "XREADGROUP")]
#[doc(alias = "consumer group")]
#[doc(alias = "subscriber")]
#[derive(Clone)]
pub struct Consumer(Arc<Handle>);

/// Ends the task of the consumer.
struct Handle(Arc<Shared>);

pub(super) struct Shared {
    pub(super) group: Group,
    start: String,
    settings: Settings,
    pub(super) held: HeldEntries,
    /// When the next call looks for entries of others.
    claim_at: Mutex<Instant>,
    seen: Mutex<Option<Seen>>,
    pub(super) looked: Mutex<Look>,
    counts: Counts,
    is_kept: AtomicBool,
    closed: CancellationToken,
}

#[derive(Default)]
struct Counts {
    finished: AtomicU64,
    failed: AtomicU64,
    given_up: AtomicU64,
    given_back: AtomicU64,
    lost: AtomicU64,
    trimmed: AtomicU64,
    errors: AtomicU64,
    /// Whether the last call of the server failed.
    is_failing: AtomicBool,
}

/// An entry that a pipeline works on. If it is dropped without an outcome, the entry is given back.
pub struct Receipt {
    shared: Arc<Shared>,
    lease: Arc<Lease>,
    /// The number of the lease.
    number: u64,
    /// For a dead letter, as the stream may be trimmed before it is written.
    fields: Fields,
    is_settled: AtomicBool,
}

const TASK: TaskName = TaskName::new("mtaio-redis stream");
/// The first pause after the server had no entry. It doubles up to the interval of the settings.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
/// The longest time between two looks for entries that others have given back or left behind.
const LONGEST_CLAIM: Duration = Duration::from_secs(1);
const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(60 * 60);
/// The most entries of others that one call looks at.
const MOST_LOST: u64 = 16;
/// The most bytes of an error that are stored.
const MOST_TEXT: usize = 1_000;

impl Consumer {
    /// Returns a builder for a consumer of `stream` in `group`. Both are created if they are missing.
    pub fn builder<N: StreamNode + Clone>(
        node: &N,
        stream: impl Into<String>,
        group: impl Into<String>,
    ) -> ConsumerBuilder {
        ConsumerBuilder::new(node, stream.into(), group.into())
    }

    pub(super) fn new(shared: Shared) -> Self {
        Self(Arc::new(Handle(Arc::new(shared))))
    }

    pub(super) fn group(&self) -> &Group {
        &self.0.0.group
    }

    /// Returns the name of the stream with the entries that were given up. It is `{orders}:billing:dead` for the
    /// stream `orders` and the group `billing`.
    ///
    /// A dead letter has the fields `dead:id`, `dead:error` and `dead:attempts`, and then those of the entry. So a
    /// pipeline that serves a consumer of this stream repeats them.
    #[doc(alias = "dead letter queue")]
    pub fn dead_letters(&self) -> &str {
        &self.0.0.group.dead
    }

    /// Returns the state of the group and the counts of this consumer.
    pub fn stats(&self) -> StreamStats {
        let Shared { group, held, looked, counts, .. } = &*self.0.0;
        let (in_work, retrying) = (held.in_work(), held.retrying(group.rt.now()));
        let Look { pending, lag, dead, age } = *looked.lock();
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed);
        StreamStats {
            pending,
            lag,
            dead,
            age,
            in_work,
            retrying,
            finished: count(&counts.finished),
            failed: count(&counts.failed),
            given_up: count(&counts.given_up),
            given_back: count(&counts.given_back),
            lost: count(&counts.lost),
            trimmed: count(&counts.trimmed),
            errors: count(&counts.errors),
        }
    }
}

impl Source for Consumer {
    type Item = Entry;
    type Receipt = Receipt;
    type Error = StreamError;

    /// Never returns `None`: a stream has no end.
    async fn take(&self) -> Result<Option<(Entry, Receipt)>, StreamError> {
        let shared = &self.0.0;
        let rt = &shared.group.rt;
        shared.start_keeper();
        let mut pause = FIRST_PAUSE;
        loop {
            // If this is dropped, a task finishes the call, and gives back what it got.
            let taking = Arc::clone(shared).take_one();
            let taking = Ambient::current().without_deadline().attach(taking);
            if let Some(taken) = Finished::new(rt, taking).await? {
                return Ok(Some(taken));
            }
            rt.sleep_until(rt.now().saturating_add(pause)).await;
            pause = (2 * pause).min(shared.settings.poll);
        }
    }

    async fn settle(&self, receipt: &Receipt, outcome: &Outcome) -> Result<(), StreamError> {
        let is_first = receipt.lease.begin_settling();
        let settled = self.0.0.settle(receipt, outcome, is_first).await;
        // An outcome that the server rejects for good counts as an attempt: the entry is free after its lease.
        if settled.as_ref().map_or_else(|error| !error.is_retryable(), |()| true) {
            receipt.is_settled.store(true, Ordering::Release);
        }
        settled
    }

    async fn lost(&self, receipt: &Receipt) {
        if receipt.lease.is_settling() {
            // The server decides whether the outcome came in time.
            return std::future::pending().await;
        }
        receipt.lease.ended(&self.0.0.group.rt).await;
    }
}

impl Shared {
    pub(super) fn new(group: Group, start: String, settings: Settings) -> Self {
        Self {
            claim_at: Mutex::new(group.rt.now()),
            group,
            start,
            settings,
            held: HeldEntries::default(),
            seen: Mutex::default(),
            looked: Mutex::default(),
            counts: Counts::default(),
            is_kept: AtomicBool::new(false),
            closed: CancellationToken::new(),
        }
    }

    fn start_keeper(self: &Arc<Self>) {
        if !self.is_kept.swap(true, Ordering::Relaxed) {
            let (rt, closed) = (self.group.rt.clone(), self.closed.clone());
            self.group.rt.spawn_detached(TASK, keeper::keep(rt, Arc::downgrade(self), closed));
        }
    }

    /// Takes an entry, if there is one now.
    async fn take_one(self: Arc<Self>) -> Result<Option<(Entry, Receipt)>, StreamError> {
        loop {
            let sent = self.group.rt.now();
            let claims = sent >= *self.claim_at.lock();
            let reads = self.held.retrying(sent) < self.settings.max_retrying;
            if !claims && !reads {
                return Ok(None);
            }
            let taken = match self.group.take(claims, reads).await {
                Err(error) if is_no_group(&error) => {
                    self.checked(self.create_group().await)?;
                    return Ok(None);
                }
                taken => self.checked(taken)?,
            };
            self.count_trimmed(taken.lost);
            let is_claimed = taken.entry.as_ref().is_some_and(|entry| entry.is_claimed);
            // There may be more lost entries than one call looks at.
            if claims && !is_claimed && taken.lost < MOST_LOST {
                let pause = (self.group.lease / 10).min(LONGEST_CLAIM);
                *self.claim_at.lock() = sent.saturating_add(pause);
            }
            let Some(entry) = taken.entry else { return Ok(None) };
            if let Some(taken) = self.open(entry, sent).await? {
                return Ok(Some(taken));
            }
        }
    }

    /// Creates the group: for the first time, or because the server has lost it.
    async fn create_group(&self) -> Result<(), NodeError> {
        let seen = self.seen.lock().clone();
        let go_on_after = |id: Id| {
            *self.seen.lock() = Some(Seen { id, fields: None });
            id.to_string()
        };
        let start = match &seen {
            Some(seen) if self.group.is_new_since(seen).await? => go_on_after(Id::ZERO),
            Some(seen) => seen.id.to_string(),
            // If the server loses the group, a new one goes on here, and not with the next entry.
            None if self.start == "$" => {
                go_on_after(self.group.last_id().await?.unwrap_or(Id::ZERO))
            }
            None => self.start.clone(),
        };
        self.group.create(&start).await?;
        log::group_created(&self.group.stream, &self.group.name, seen.is_some());
        Ok(())
    }

    /// Begins the work on an entry, or gives it up if there is no sense in it.
    async fn open(
        self: &Arc<Self>,
        taken: TakenEntry,
        sent: Instant,
    ) -> Result<Option<(Entry, Receipt)>, StreamError> {
        let TakenEntry { is_claimed, id, attempt, fields } = taken;
        if let Some(id) = Id::parse(&id).filter(|_| !is_claimed) {
            let mut seen = self.seen.lock();
            if seen.as_ref().is_none_or(|seen| seen.id < id) {
                *seen = Some(Seen { id, fields: fields.clone().ok() });
            }
        }
        let until = self.group.trusted_until(sent);
        let lease = Arc::new(Lease::new(Arc::clone(&id), attempt, until));
        let wrong = match &fields {
            Err(size) => Some(format!("a field has {size} bytes, more than the client accepts")),
            // No attempt ended with an error, or it would have been given up then.
            Ok(_) if attempt > self.settings.max_attempts => {
                Some("no attempt is left, and the last one has no result".to_owned())
            }
            Ok(_) => None,
        };
        let fields = fields.unwrap_or_default();
        let receipt = Receipt {
            shared: Arc::clone(self),
            number: self.held.add(&lease),
            lease,
            fields: Arc::clone(&fields),
            is_settled: AtomicBool::new(false),
        };
        if let Some(error) = wrong {
            match self.give_up(&receipt, &error).await {
                // Another consumer has it.
                Ok(()) | Err(StreamError::Lost { .. }) => {}
                Err(error) => return Err(error),
            }
            receipt.is_settled.store(true, Ordering::Release);
            return Ok(None);
        }
        Ok(Some((Entry { id, attempt, fields }, receipt)))
    }

    async fn settle(
        &self,
        receipt: &Receipt,
        outcome: &Outcome,
        is_first: bool,
    ) -> Result<(), StreamError> {
        let attempt = receipt.lease.attempt;
        match outcome {
            Outcome::Finish => {
                self.finish(receipt, None).await?;
                self.counts.finished.fetch_add(1, Ordering::Relaxed);
            }
            Outcome::Retry(failure) if attempt < self.settings.max_attempts => {
                let pause = self.pause_after(attempt, failure.retry_after());
                if !self.postpone(receipt, pause, true, is_first).await? {
                    let error =
                        format!("{failure}; not repeated, as the stream has lost the entry");
                    return self.give_up(receipt, &error).await;
                }
                self.counts.failed.fetch_add(1, Ordering::Relaxed);
            }
            Outcome::Retry(failure) | Outcome::GiveUp(failure) => {
                self.give_up(receipt, failure.as_str()).await?;
            }
            _ => {
                if !self.postpone(receipt, Duration::ZERO, false, is_first).await? {
                    let error = "not processed before a stop, and the stream has lost the entry";
                    return self.give_up(receipt, error).await;
                }
                self.counts.given_back.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    /// Lets others have an entry after `pause`. Returns `false` if nobody can have it, as the stream has lost it.
    async fn postpone(
        &self,
        receipt: &Receipt,
        pause: Duration,
        counts: bool,
        is_first: bool,
    ) -> Result<bool, StreamError> {
        let Receipt { lease, number, .. } = receipt;
        if lease.is_gone() {
            return Ok(false);
        }
        let due = self.group.rt.now().saturating_add(pause);
        if counts {
            self.held.free_at(*number, due);
        }
        let (id, attempt) = (Arc::clone(&lease.id), lease.attempt);
        // Below the lease, as the script looks for the entry only if it is to be free before the end of it.
        let free_after = pause.min(self.group.lease.saturating_sub(Duration::from_millis(1)));
        let held = self.group.hold(&[Hold { id, attempt, free_after, counts }]).await;
        match self.checked(held)?[..] {
            [Held::Yes] if counts => {
                self.held.postpone(*number, due, pause > self.group.lease);
            }
            [Held::Gone] if is_first && self.group.rt.now() < lease.end() => {
                lease.set_gone();
                return Ok(false);
            }
            // Otherwise an earlier call has done it, whose reply was lost, or another consumer has the entry.
            _ => {}
        }
        Ok(true)
    }

    async fn give_up(&self, receipt: &Receipt, error: &str) -> Result<(), StreamError> {
        let error = shortened(error);
        self.finish(receipt, Some(error)).await?;
        self.counts.given_up.fetch_add(1, Ordering::Relaxed);
        let Group { stream, name, .. } = &self.group;
        log::given_up(stream, name, &receipt.lease.id, receipt.lease.attempt, error);
        Ok(())
    }

    async fn finish(&self, receipt: &Receipt, error: Option<&str>) -> Result<(), StreamError> {
        let Receipt { lease, fields, .. } = receipt;
        let letter = error.map(|error| Letter { error, fields });
        let finished = self.group.finish(&lease.id, lease.attempt, lease.is_gone(), letter).await;
        if self.checked(finished)? {
            return Ok(());
        }
        self.counts.lost.fetch_add(1, Ordering::Relaxed);
        Err(StreamError::Lost { entry: Arc::clone(&lease.id) })
    }

    fn pause_after(&self, attempt: u32, asked: Option<Duration>) -> Duration {
        // Longer pauses are the same.
        let place = attempt.clamp(1, 100) as usize - 1;
        let pauses = self.settings.backoff.delays(&self.group.rt);
        let pause = pauses.ok().and_then(|mut pauses| pauses.nth(place)).unwrap_or_default();
        pause.max(asked.unwrap_or_default().min(LONGEST_RETRY_AFTER))
    }

    pub(super) fn count_trimmed(&self, entries: u64) {
        if entries > 0 {
            self.counts.trimmed.fetch_add(entries, Ordering::Relaxed);
            log::trimmed(&self.group.stream, &self.group.name, entries);
        }
    }

    /// Counts the errors of the server, and logs the first one of an outage.
    fn checked<T>(&self, reply: Result<T, NodeError>) -> Result<T, NodeError> {
        let was_failing = self.counts.is_failing.swap(reply.is_err(), Ordering::Relaxed);
        if let Err(error) = &reply {
            self.counts.errors.fetch_add(1, Ordering::Relaxed);
            if !was_failing {
                log::unavailable(&self.group.stream, error);
            }
        }
        reply
    }

    /// Does the same as [`checked`](Self::checked), but drops the error, as the next attempt comes by itself.
    pub(super) fn note<T>(&self, reply: Result<T, NodeError>) -> Option<T> {
        self.checked(reply).ok()
    }
}

fn shortened(text: &str) -> &str {
    let end = (0..=text.len().min(MOST_TEXT)).rev().find(|end| text.is_char_boundary(*end));
    &text[..end.unwrap_or_default()]
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.closed.cancel();
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        let Self { shared, lease, number, is_settled, .. } = self;
        if *is_settled.get_mut() {
            shared.held.finish(*number);
            return;
        }
        shared.held.remove(*number);
        let counts = &shared.counts;
        if shared.group.rt.now() >= lease.end() {
            counts.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        if lease.is_gone() {
            shared.count_trimmed(1);
            return;
        }
        counts.given_back.fetch_add(1, Ordering::Relaxed);
        let (shared, lease) = (Arc::clone(shared), Arc::clone(lease));
        let rt = shared.group.rt.clone();
        rt.spawn_detached(TASK, async move {
            let (id, attempt) = (Arc::clone(&lease.id), lease.attempt);
            let hold = Hold { id, attempt, free_after: Duration::ZERO, counts: false };
            // If this fails, the entry is free after its lease.
            shared.note(shared.group.hold(&[hold]).await);
        });
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Group { stream, name, consumer, .. } = &self.0.0.group;
        f.debug_struct("Consumer")
            .field("stream", stream)
            .field("group", name)
            .field("name", consumer)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receipt").field("id", &self.lease.id).finish_non_exhaustive()
    }
}
