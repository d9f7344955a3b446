use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use mtaio::__private::{MAX_RETRY_AFTER, RunToCompletion};
use mtaio::cache::NodeError;
use mtaio::pipeline::{Outcome, Source};
use mtaio::{CancellationToken, Retryable};
use mtaio_runtime::{Ambient, Instant, Runtime, TaskName};
use parking_lot::Mutex;

use super::builder::{ConsumerBuilder, Settings};
use super::entry::{Entry, Fields};
use super::error::StreamError;
use super::group::{Group, GroupState, Held, Hold, Letter, Seen, Take, TakenEntry, is_no_group};
use super::held::{HeldEntries, Lease};
use super::id::Id;
use super::node::StreamNode;
use super::stats::StreamStats;
use super::{keeper, log};
use crate::eviction::{Eviction, Keys};

/// A member of a Redis Streams consumer group, and a source for a [pipeline](mtaio::pipeline).
///
/// Instances that use the same stream and group share its entries. An entry is acknowledged when the pipeline
/// finishes it, and retried if it fails. The guide's [Brokers: Redis Streams] section has the
/// guarantees.
///
/// Clones refer to the same consumer. Once the last one is dropped, its entries are no longer renewed.
///
/// # Dead letters
///
/// Each group keeps its latest dead letters with their errors. Any process can list them with
/// [`dead`](Self::dead), and then call [`retry`](Self::retry), [`retry_all`](Self::retry_all) or
/// [`remove`](Self::remove). You can't retry an entry that was trimmed from the main stream.
/// Instead, serve a second consumer on [`dead_letters`](Self::dead_letters), with
/// [`delete_finished`](super::ConsumerBuilder::delete_finished). Entries that fail again become
/// dead letters of that consumer's group.
///
/// # Failures
///
/// - **A missing stream or group** is created. The group starts at the oldest entry, unless you set
///   `start`.
/// - **A deleted stream or group** is recreated, and resumes after the last entry that this
///   instance read. Entries that other instances read later are redelivered. Entries awaiting a
///   retry, or held by a crashed instance, are skipped.
/// - **An entry trimmed during processing** is finished normally, or dead-lettered if it fails. If
///   its instance crashed, it is lost and counted in `mtaio_stream_trimmed_total`, as is an entry
///   that was trimmed before anyone read it.
/// - **An unreachable server, a refused login or a missing permission** is retried with a backoff
///   of up to 10 s.
/// - **A wrong key type** ends the run with the server's error. If only the acknowledgement fails,
///   the entry counts as lost and is redelivered after its lease.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio::error::FlattenErr;
/// use mtaio::pipeline::pipeline;
/// use mtaio::queue::Overflow;
/// use mtaio_redis::stream::{Consumer, Entry, Publisher};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # let net = mtaio_sim::net::Net::new(&rt);
/// # mtaio_sim::redis::Redis::new(&rt).listen(&net.host("cache"), 6379)?;
/// # let rt = net.host("api");
/// # let node = mtaio_redis::RedisNode::builder("redis://cache".parse()?).connect(&rt)?;
/// # let stop = mtaio::CancellationToken::new();
/// # stop.cancel_on(&rt, mtaio::RuntimeExt::sleep(&rt, Duration::from_secs(1)));
/// async fn bill(order: Entry) -> anyhow::Result<()> {
///     println!("billing {}", order.text("customer")?);
///     Ok(())
/// }
///
/// let publisher = Publisher::new(&node, "orders", Overflow::Error(1_000_000))?;
/// publisher.publish([("customer", "ada")]).await?;
///
/// let orders = Consumer::builder(&node, "orders", "billing").build(&rt)?;
/// let billing = pipeline::<anyhow::Error>().then(bill).build()?;
/// let run = billing.serve(&rt, &orders).until(&stop).drain_within(Duration::from_secs(8));
/// assert_eq!(run.await.into_result().flatten_err()?.finished, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
///
/// [Brokers: Redis Streams]: ../../mtaio/guide/brokers/index.html#redis-streams
#[doc(alias = "XREADGROUP")]
#[doc(alias = "consumer group")]
#[doc(alias = "subscriber")]
#[derive(Clone)]
pub struct Consumer(Arc<Handle>);

/// Stops the renewal task on drop.
struct Handle(Arc<Shared>);

pub(super) struct Shared {
    pub(super) group: Group,
    start: String,
    settings: Settings,
    pub(super) held: HeldEntries,
    /// When to next check for entries to claim.
    claim_at: Mutex<Instant>,
    seen: Mutex<Option<Seen>>,
    pub(super) group_state: Mutex<GroupState>,
    pub(super) eviction: Eviction,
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
    /// Whether the last call to the server failed.
    is_failing: AtomicBool,
}

/// A receipt for an entry in progress. Dropping it without an outcome releases the entry.
pub struct Receipt {
    shared: Arc<Shared>,
    lease: Arc<Lease>,
    /// The lease's key in `HeldEntries`.
    number: u64,
    /// A copy of the fields for the dead letter, in case the entry is trimmed from the stream in the meantime.
    fields: Fields,
    is_settled: AtomicBool,
}

const TASK: TaskName = TaskName::new("mtaio-redis stream");
/// The first delay after an empty poll. It doubles up to the poll interval.
const MIN_DELAY: Duration = Duration::from_millis(5);
/// The maximum time between checks for released or abandoned entries.
const MAX_CLAIM_INTERVAL: Duration = Duration::from_secs(1);
/// One call inspects at least this many claimable entries, as in `take.lua`.
const MIN_CLAIM_SCAN: u64 = 16;
/// The maximum number of entries per call. The server does nothing else during a script.
const MAX_BATCH: usize = 100;
/// The maximum number of bytes stored of an error message.
const MAX_ERROR_LEN: usize = 1_000;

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

    /// Returns the name of the dead-letter stream. For the stream `orders` and the group `billing`, it is
    /// `{orders}:billing:dead`.
    ///
    /// A dead letter has the fields `dead:id`, `dead:error` and `dead:attempts`, followed by the original fields. The
    /// same pipeline can therefore process it.
    #[doc(alias = "dead letter queue")]
    pub fn dead_letters(&self) -> &str {
        &self.0.0.group.dead
    }

    /// Returns the group's state and this consumer's counters.
    pub fn stats(&self) -> StreamStats {
        let Shared { group, held, group_state, eviction, counts, .. } = &*self.0.0;
        let (in_work, retrying) = (held.in_work(), held.retrying(group.rt.now()));
        let GroupState { pending, lag, dead, age } = *group_state.lock();
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let eviction = eviction.status();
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
            may_be_evicted: eviction.may_be_evicted,
            is_eviction_unknown: eviction.is_unknown,
            was_evictable_at_first: eviction.was_evictable_at_first,
        }
    }
}

impl Source for Consumer {
    type Item = Entry;
    type Receipt = Receipt;
    type Error = StreamError;

    /// Never returns `None`: a stream has no end.
    async fn take(&self) -> Result<Option<(Entry, Receipt)>, StreamError> {
        Ok(self.take_batch(1).await?.pop())
    }

    /// Fetches up to 100 entries or about 1 MiB in one round trip. Never returns an empty batch.
    async fn take_batch(&self, max: usize) -> Result<Vec<(Entry, Receipt)>, StreamError> {
        let shared = &self.0.0;
        let rt = &shared.group.rt;
        shared.start_keeper();
        let mut pause = MIN_DELAY;
        loop {
            // If this future is dropped, a task completes the call and releases the entries.
            let taking = Arc::clone(shared).take_available(max.clamp(1, MAX_BATCH));
            let taking = Ambient::current().without_deadline().attach(taking);
            let taken = RunToCompletion::new(rt, "mtaio-redis stream read", taking).await?;
            if !taken.is_empty() {
                return Ok(taken);
            }
            rt.sleep_until(rt.now().saturating_add(pause)).await;
            pause = (2 * pause).min(shared.settings.poll);
        }
    }

    async fn settle(&self, receipt: &Receipt, outcome: &Outcome) -> Result<(), StreamError> {
        let is_first = receipt.lease.begin_settling();
        let settled = self.0.0.settle(receipt, outcome, is_first).await;
        // If the server permanently rejects the outcome, the attempt counts, and the entry is redelivered after its
        // lease.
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
            eviction: Eviction::new(&group.stream, Keys::Persistent),
            group,
            start,
            settings,
            held: HeldEntries::default(),
            seen: Mutex::default(),
            group_state: Mutex::default(),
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

    /// Takes up to `count` entries, without waiting for any.
    async fn take_available(
        self: Arc<Self>,
        count: usize,
    ) -> Result<Vec<(Entry, Receipt)>, StreamError> {
        loop {
            let sent = self.group.rt.now();
            let claims = sent >= *self.claim_at.lock();
            let retry_room = self.settings.max_retrying.saturating_sub(self.held.retrying(sent));
            let reads = retry_room > 0;
            // Every entry in progress may fail too, so a batch must not overshoot `max_retrying`.
            let count = count.min(retry_room.saturating_sub(self.held.in_work())).max(1);
            if !claims && !reads {
                return Ok(Vec::new());
            }
            // `Start::Next` only applies when the group is first created. Recreating the group at the tail would skip
            // entries.
            let wants_tail = self.start == "$" && self.seen.lock().is_none();
            let take = Take { count, claims, reads, wants_tail, create_at: None };
            let taken = match self.group.take(take).await {
                Err(error) if is_no_group(&error) => {
                    self.record(self.create_group().await)?;
                    return Ok(Vec::new());
                }
                taken => self.record(taken)?,
            };
            self.count_trimmed(taken.lost);
            let has_claimed = taken.entries.iter().any(|entry| entry.is_claimed);
            // There may be more lost entries than one call inspects.
            if claims && !has_claimed && taken.lost < MIN_CLAIM_SCAN {
                let pause = (self.group.lease / 10).min(MAX_CLAIM_INTERVAL);
                *self.claim_at.lock() = sent.saturating_add(pause);
            }
            // The group has delivered everything up to the tail, and up to any claimed entry.
            let last = taken.entries.last().and_then(|entry| Id::parse(&entry.id));
            let delivered = taken.tail.or(last).filter(|_| wants_tail);
            let leased: Vec<_> =
                taken.entries.into_iter().map(|entry| self.lease(entry, sent)).collect();
            if let Some(id) = delivered {
                self.seen.lock().get_or_insert(Seen { id, fields: None });
            }
            if leased.is_empty() {
                return Ok(Vec::new());
            }
            let usable = self.discard_unusable(leased).await?;
            if !usable.is_empty() {
                return Ok(usable);
            }
        }
    }

    /// Creates the group, either for the first time or because the server lost it.
    async fn create_group(&self) -> Result<(), NodeError> {
        let seen = self.seen.lock().clone();
        let resume_after = |id: Id| {
            *self.seen.lock() = Some(Seen { id, fields: None });
            id.to_string()
        };
        let start = match &seen {
            Some(seen) if self.group.is_new_since(seen).await? => resume_after(Id::ZERO),
            Some(seen) => seen.id.to_string(),
            // Remember this position, so that a recreated group resumes here instead of skipping ahead.
            None if self.start == "$" => {
                resume_after(self.group.last_id().await?.unwrap_or(Id::ZERO))
            }
            None => self.start.clone(),
        };
        let create = Take { create_at: Some(&start), ..Take::default() };
        self.count_trimmed(self.group.take(create).await?.lost);
        log::group_created(&self.group.stream, &self.group.name, seen.is_some());
        Ok(())
    }

    /// Starts renewing an entry. If it can't be processed, also returns the reason.
    fn lease(self: &Arc<Self>, taken: TakenEntry, sent: Instant) -> (Receipt, Option<String>) {
        let TakenEntry { is_claimed, id, attempt, fields } = taken;
        if let Some(id) = Id::parse(&id).filter(|_| !is_claimed) {
            let mut seen = self.seen.lock();
            if seen.as_ref().is_none_or(|seen| seen.id < id) {
                *seen = Some(Seen { id, fields: fields.clone().ok() });
            }
        }
        let until = self.group.trusted_until(sent);
        let lease = Arc::new(Lease::new(Arc::clone(&id), attempt, until));
        let unusable = match &fields {
            Err(size) => Some(format!("a field has {size} bytes, more than the client accepts")),
            // The last attempt never reported an error, or the entry would be a dead letter already.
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
            fields,
            is_settled: AtomicBool::new(false),
        };
        (receipt, unusable)
    }

    /// Moves the entries that can't be processed to the dead letters, and returns the others.
    async fn discard_unusable(
        &self,
        leased: Vec<(Receipt, Option<String>)>,
    ) -> Result<Vec<(Entry, Receipt)>, StreamError> {
        let mut usable = Vec::with_capacity(leased.len());
        for (receipt, error) in leased {
            let Some(error) = error else {
                let (id, attempt) = (Arc::clone(&receipt.lease.id), receipt.lease.attempt);
                usable.push((Entry { id, attempt, fields: Arc::clone(&receipt.fields) }, receipt));
                continue;
            };
            match self.dead_letter(&receipt, &error).await {
                // If the lease was lost, another consumer has the entry.
                Ok(()) | Err(StreamError::Lost { .. }) => {}
                Err(error) => return Err(error),
            }
            receipt.is_settled.store(true, Ordering::Release);
        }
        Ok(usable)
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
                let pause = self.backoff_after(attempt, failure.retry_after());
                if !self.postpone(receipt, pause, true, is_first).await? {
                    let error =
                        format!("{failure}; not retried, because the stream has lost the entry");
                    return self.dead_letter(receipt, &error).await;
                }
                self.counts.failed.fetch_add(1, Ordering::Relaxed);
            }
            Outcome::Retry(failure) | Outcome::GiveUp(failure) => {
                self.dead_letter(receipt, failure.as_str()).await?;
            }
            _ => {
                if !self.postpone(receipt, Duration::ZERO, false, is_first).await? {
                    let error = "not processed before shutdown, and the stream has lost the entry";
                    return self.dead_letter(receipt, error).await;
                }
                self.counts.given_back.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    /// Makes an entry claimable after `pause`. Returns `false` if the stream no longer has it.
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
        // Keep the delay shorter than the lease, because the script only checks that the entry still exists in that
        // case.
        let free_after = pause.min(self.group.lease.saturating_sub(Duration::from_millis(1)));
        let held = self.group.hold(&[Hold { id, attempt, free_after, counts }]).await;
        match self.record(held)?[..] {
            [Held::Yes] if counts => {
                self.held.postpone(*number, due, pause > self.group.lease);
            }
            [Held::Gone] if is_first && self.group.rt.now() < lease.end() => {
                lease.set_gone();
                return Ok(false);
            }
            // Either an earlier call succeeded and its reply was lost, or another consumer has the entry.
            _ => {}
        }
        Ok(true)
    }

    async fn dead_letter(&self, receipt: &Receipt, error: &str) -> Result<(), StreamError> {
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
        if self.record(finished)? {
            return Ok(());
        }
        self.counts.lost.fetch_add(1, Ordering::Relaxed);
        Err(StreamError::Lost { entry: Arc::clone(&lease.id) })
    }

    fn backoff_after(&self, attempt: u32, asked: Option<Duration>) -> Duration {
        // The backoff reaches its maximum within 100 attempts.
        let place = attempt.clamp(1, 100) as usize - 1;
        let pauses = self.settings.backoff.delays(&self.group.rt);
        let pause = pauses.ok().and_then(|mut pauses| pauses.nth(place)).unwrap_or_default();
        pause.max(asked.unwrap_or_default().min(MAX_RETRY_AFTER))
    }

    pub(super) fn count_trimmed(&self, entries: u64) {
        if entries > 0 {
            self.counts.trimmed.fetch_add(entries, Ordering::Relaxed);
            log::trimmed(&self.group.stream, &self.group.name, entries);
        }
    }

    /// Counts server errors, and logs the first one of an outage.
    fn record<T>(&self, reply: Result<T, NodeError>) -> Result<T, NodeError> {
        let was_failing = self.counts.is_failing.swap(reply.is_err(), Ordering::Relaxed);
        if let Err(error) = &reply {
            self.counts.errors.fetch_add(1, Ordering::Relaxed);
            if !was_failing {
                log::unavailable(&self.group.stream, error);
            }
        }
        reply
    }

    /// Like [`record`](Self::record), but discards the error, for calls that are retried anyway.
    pub(super) fn record_ok<T>(&self, reply: Result<T, NodeError>) -> Option<T> {
        self.record(reply).ok()
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_ERROR_LEN)]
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
            // If this fails, the entry becomes claimable when its lease expires.
            shared.record_ok(shared.group.hold(&[hold]).await);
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
