//! Calls the broker, and ends each delivery exactly once.

use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_lock::Semaphore;
use mtaio_runtime::{Ambient, DynRuntime, Panic, Runtime, RuntimeExt, Task};

use super::broker::{Broker, Reply};
use super::delivery::{Delivery, Lease, Phase, Status};
use super::settings::Settings;
use super::stats::Recorder;
use crate::contain::Contained;
use crate::retryable::GiveUp;
use crate::sync::{Numbered, lock};
use crate::time::{Backoff, Jitter, timeout};

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

/// The backoff after a failed call.
pub(super) const OUTAGE_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(100))
    .with_max(Duration::from_secs(10))
    .with_jitter(Jitter::Equal);

/// The timeout of one call to [`Broker::reply`].
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an outcome is retried. A run stops fetching while too many outcomes are pending, so
/// there has to be a limit even without a lease.
const MAX_REPLY_TIME: Duration = Duration::from_secs(30);

/// How many leased messages may retry an outcome other than `Done`. Brokers redeliver old messages
/// first, so they would starve all others if they could fill a run's 1,024 pending outcomes.
const MAX_FAILING_REPLIES: usize = 512;

/// How long, and for how many lost messages at a time, a release is retried.
const MAX_RELEASE_TIME: Duration = Duration::from_mins(30);
const MAX_LATE_RELEASES: usize = 4096;

/// The state that a source shares with its receipts and its background tasks.
pub(super) struct Client<B: Broker> {
    pub(super) rt: DynRuntime,
    pub(super) broker: B,
    pub(super) settings: Settings,
    pub(super) recorder: Recorder,
    /// Kept here so that renewals continue until the last receipt is gone.
    pub(super) renewal_task: Mutex<Option<Task<()>>>,
    failing_replies: Semaphore,
    late_releases: Arc<Semaphore>,
    deliveries: Mutex<Numbered<Arc<Delivery<B::Message>>>>,
}

/// Why a delivery ended without a confirmed outcome.
#[derive(Clone, Copy)]
pub(super) enum Loss {
    Expired,
    Rejected,
    Unconfirmed,
    Shed,
    RuntimeGone,
}

impl Loss {
    const fn reason(self) -> &'static str {
        match self {
            Self::Expired => "its lease expired",
            Self::Rejected => "a reply failed permanently",
            Self::Unconfirmed => "its reply kept failing",
            Self::Shed => "too many replies are failing",
            Self::RuntimeGone => "there was no runtime to send its reply",
        }
    }
}

impl<B: Broker> Client<B> {
    pub(super) fn new(rt: DynRuntime, broker: B, settings: Settings) -> Self {
        Self {
            rt,
            broker,
            settings,
            recorder: Recorder::default(),
            renewal_task: Mutex::new(None),
            failing_replies: Semaphore::new(MAX_FAILING_REPLIES),
            late_releases: Arc::new(Semaphore::new(MAX_LATE_RELEASES)),
            deliveries: Mutex::default(),
        }
    }

    /// Spawns a task that doesn't inherit the caller's deadline.
    pub(super) fn spawn(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Task<()> {
        Ambient::empty().enter(|| self.rt.spawn_named(name, work))
    }

    pub(super) fn track(
        &self,
        message: B::Message,
        lease: Option<Lease>,
    ) -> Arc<Delivery<B::Message>> {
        self.recorder.fetched();
        let message = Arc::new(message);
        let status = Status::new(lease);
        let turn = Semaphore::new(1);

        let mut deliveries = lock(&self.deliveries);
        let number =
            deliveries.insert_with(|number| Arc::new(Delivery { number, message, status, turn }));
        Arc::clone(&deliveries[number])
    }

    /// Returns the deliveries that haven't ended.
    pub(super) fn deliveries(&self) -> Vec<Arc<Delivery<B::Message>>> {
        lock(&self.deliveries).iter().map(|(_, delivery)| Arc::clone(delivery)).collect()
    }

    /// Calls [`Broker::fetch`] once.
    pub(super) async fn fetch(&self, max: usize) -> Result<Vec<B::Message>, BoxError> {
        let call = Contained::new(async { self.broker.fetch(max).await.map_err(Into::into) });
        let result = call.await.unwrap_or_else(|panic| Err(panicked("fetch", &panic).into()));
        result.inspect_err(|error| self.recorder.failed(self.rt.now(), "fetch", &**error))
    }

    /// Calls [`Broker::reply`] once. The caller must have the delivery's turn.
    pub(super) async fn reply(
        &self,
        message: &B::Message,
        reply: Reply<'_>,
        limit: Duration,
    ) -> Result<(), BoxError> {
        let call = Contained::new(async {
            timeout(&self.rt, limit, self.broker.reply(message, reply)).await?.map_err(Into::into)
        });
        let result = call.await.unwrap_or_else(|panic| Err(panicked("reply", &panic).into()));
        result.inspect_err(|error| self.recorder.failed(self.rt.now(), "reply", &**error))
    }

    /// Sends a delivery's outcome, and ends it as replied or lost.
    pub(super) async fn conclude(
        self: &Arc<Self>,
        delivery: &Arc<Delivery<B::Message>>,
        mut reply: Reply<'_>,
        attempt: u32,
    ) {
        delivery.status.advance(Phase::Replying { is_done: matches!(reply, Reply::Done) });
        let _turn = delivery.turn.acquire().await;
        if delivery.status.phase() == Phase::Replied {
            return;
        }

        let mut result = self.reply_with_retries(delivery, reply).await;
        if matches!((reply, result), (Reply::Dead(_), Err(Loss::Unconfirmed)))
            && !delivery.status.is_lost(&self.rt)
        {
            // After a release, it would immediately take a healthy message's place again.
            reply = Reply::Retry(self.settings.delay(&self.rt, attempt));
            result = self.try_outcome(delivery, reply).await;
        }

        if let Err(loss) = result {
            self.lose(delivery, loss);
        } else if self.end(delivery, Phase::Replied) {
            self.recorder.replied(reply);
        }
    }

    async fn reply_with_retries(
        &self,
        delivery: &Delivery<B::Message>,
        reply: Reply<'_>,
    ) -> Result<(), Loss> {
        let deadline = self.rt.now().saturating_add(MAX_REPLY_TIME);
        let mut next_delay = OUTAGE_BACKOFF.first();
        // While acknowledgements fail, fetching more would only make more duplicates.
        let may_shed = self.settings.lease.is_some() && !matches!(reply, Reply::Done);
        let mut permit = None;

        while !delivery.status.is_lost(&self.rt) {
            match self.try_outcome(delivery, reply).await {
                Err(Loss::Unconfirmed) => {}
                result => return result,
            }
            if may_shed && permit.is_none() {
                permit = Some(self.failing_replies.try_acquire().ok_or(Loss::Shed)?);
            }

            let delay = OUTAGE_BACKOFF.next_delay(&self.rt, &mut next_delay);
            let now = self.rt.now();
            if now >= deadline {
                return Err(Loss::Unconfirmed);
            }
            self.rt.sleep_until(now.saturating_add(delay).min(deadline)).await;
        }
        Err(Loss::Expired)
    }

    async fn try_outcome(
        &self,
        delivery: &Delivery<B::Message>,
        reply: Reply<'_>,
    ) -> Result<(), Loss> {
        match self.reply(&delivery.message, reply, REPLY_TIMEOUT).await {
            Ok(()) => Ok(()),
            Err(error) if GiveUp::is_in(&*error) => Err(Loss::Rejected),
            Err(_) => Err(Loss::Unconfirmed),
        }
    }

    /// Ends a delivery as lost, unless it has ended already.
    pub(super) fn lose(self: &Arc<Self>, delivery: &Arc<Delivery<B::Message>>, loss: Loss) {
        let is_done = delivery.status.phase() == Phase::Replying { is_done: true };
        let is_expired = delivery.status.is_lost(&self.rt);
        if !self.end(delivery, Phase::Lost) {
            return;
        }
        self.recorder.lost(self.rt.now(), loss.reason());
        delivery.status.announce_loss();

        let last_reply = match loss {
            Loss::Rejected | Loss::Shed | Loss::RuntimeGone => return,
            _ if !is_expired => Reply::Release,
            // Work that blocks its thread for longer than the lease would be redelivered forever.
            _ if is_done => Reply::Done,
            // Any other reply would interfere with the consumer that has the message now.
            _ => return,
        };
        let send = Arc::clone(self).reply_after_loss(Arc::clone(delivery), last_reply);
        self.spawn("broker reply", send).detach();
    }

    /// With a lease, one try is enough. Without one, the broker would keep waiting for a reply, so
    /// this retries through the outage, unless the source is dropped.
    async fn reply_after_loss(
        mut self: Arc<Self>,
        delivery: Arc<Delivery<B::Message>>,
        reply: Reply<'static>,
    ) {
        let _turn = delivery.turn.acquire().await;
        let permit = self.late_releases.try_acquire_arc();
        let may_retry = self.settings.lease.is_none() && permit.is_some();
        let deadline = self.rt.now().saturating_add(MAX_RELEASE_TIME);
        let mut next_delay = OUTAGE_BACKOFF.first();

        while let Err(error) = self.reply(&delivery.message, reply, REPLY_TIMEOUT).await {
            if !may_retry || GiveUp::is_in(&*error) || self.rt.now() >= deadline {
                return;
            }

            let backoff = self.rt.sleep(OUTAGE_BACKOFF.next_delay(&self.rt, &mut next_delay));
            let client = Arc::downgrade(&self);
            drop(self);
            backoff.await;
            let Some(client) = client.upgrade() else { return };
            self = client;
        }
    }

    /// Returns `false` if the delivery had ended already.
    fn end(&self, delivery: &Delivery<B::Message>, phase: Phase) -> bool {
        // The caller has another reference, so the message isn't dropped under the lock.
        lock(&self.deliveries).remove(delivery.number);
        delivery.status.advance(phase)
    }
}

pub(super) fn panicked(method: &str, panic: &Panic) -> GiveUp {
    GiveUp::new(format!("`Broker::{method}` panicked: {panic}"))
}
