//! A broker in memory, with leases and injected faults. Like NATS, it counts every delivery.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::Context;
use mtaio::pipeline::{Broker, BrokerSource, BrokerSourceBuilder, Reply};
use mtaio::time::Backoff;
use mtaio::{GiveUp, Instant, Runtime, RuntimeExt};
use mtaio_runtime::DynRuntime;
use mtaio_test::{Alive, Census, ms};

type BoxError = Box<dyn std::error::Error + Send + Sync>;
type Result<T> = std::result::Result<T, BoxError>;

#[derive(Debug)]
pub(super) struct Message {
    pub(super) id: usize,
    pub(super) attempt: u32,
    replies: Census,
    _alive: Alive,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Call {
    Fetch,
    Done,
    Working,
    Retry(Duration),
    Dead,
    Release,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    Error,
    GiveUp,
    Panic,
    Hang,
    Slow(Duration),
    /// The call takes effect, but returns an error.
    LostResponse,
}

#[derive(Debug, Default)]
pub(super) struct Delivery {
    pub(super) replies: Vec<Call>,
    pub(super) is_started: bool,
    pub(super) has_failed: bool,
    pub(super) has_fault: bool,
    pub(super) released_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Entry {
    visible_at: Instant,
    pub(super) deliveries: Vec<Delivery>,
    pub(super) inserts: u32,
    pub(super) dead_letter: Option<String>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) entries: Vec<Entry>,
    queue: BTreeSet<(Instant, usize)>,
    pub(super) fetches: u32,
    pub(super) failed_renewals: Vec<Instant>,
    /// Broken promises of the `Broker` trait. The source would catch a panic.
    pub(super) violations: Vec<&'static str>,
}

impl State {
    /// Sets when a message is delivered next. `None` removes it for good.
    fn schedule(&mut self, id: usize, at: Option<Instant>) {
        let entry = &mut self.entries[id];
        if let (true, Some(at)) = (self.queue.remove(&(entry.visible_at, id)), at) {
            entry.visible_at = at;
            self.queue.insert((at, id));
        }
    }

    fn delivery(&mut self, message: &Message) -> &mut Delivery {
        &mut self.entries[message.id].deliveries[message.attempt as usize - 1]
    }
}

/// Chooses a call's fault, given its message's ID and the time since the start.
type Faults = dyn Fn(Call, Option<usize>, Duration) -> Option<Fault> + Send + Sync;

#[derive(Clone)]
pub(super) struct Fake {
    pub(super) rt: DynRuntime,
    /// The messages in the consumer's memory.
    pub(super) alive: Census,
    pub(super) fetching: Census,
    pub(super) insert_time: Duration,
    /// A fetch returns up to this many messages even if it asks for fewer.
    pub(super) min_fetch: usize,
    lease: Option<Duration>,
    began: Instant,
    faults: Arc<Faults>,
    state: Arc<Mutex<State>>,
}

impl Fake {
    pub(super) fn new(rt: &DynRuntime, messages: usize, lease: Option<Duration>) -> Self {
        let began = rt.now();
        let entry =
            |_| Entry { visible_at: began, deliveries: Vec::new(), inserts: 0, dead_letter: None };
        let state = State {
            entries: (0..messages).map(entry).collect(),
            queue: (0..messages).map(|id| (began, id)).collect(),
            ..State::default()
        };
        Self {
            rt: rt.clone(),
            alive: Census::default(),
            fetching: Census::default(),
            insert_time: ms(1),
            min_fetch: 1,
            lease,
            began,
            faults: Arc::new(|_, _, _| None),
            state: Arc::new(Mutex::new(state)),
        }
    }

    pub(super) fn faults(
        mut self,
        faults: impl Fn(Call, Option<usize>, Duration) -> Option<Fault> + Send + Sync + 'static,
    ) -> Self {
        self.faults = Arc::new(faults);
        self
    }

    pub(super) fn builder(&self) -> BrokerSourceBuilder<Self> {
        let builder = BrokerSource::builder(self.clone())
            .max_attempts(3)
            .backoff(Backoff::exponential(ms(50)));
        match self.lease {
            Some(lease) => builder.lease(lease),
            None => builder,
        }
    }

    pub(super) fn source(&self) -> BrokerSource<Self> {
        self.builder().build(&self.rt).unwrap()
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.rt.now() - self.began
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state().queue.is_empty()
    }

    pub(super) fn inserts(&self) -> Vec<u32> {
        self.state().entries.iter().map(|entry| entry.inserts).collect()
    }

    /// Returns all replies to a message, except renewals.
    pub(super) fn outcomes(&self, id: usize) -> Vec<Call> {
        let state = self.state();
        let replies = state.entries[id].deliveries.iter().flat_map(|it| &it.replies);
        replies.copied().filter(|call| *call != Call::Working).collect()
    }

    /// Records earlier deliveries to consumers that never replied.
    pub(super) fn crashed(&self, id: usize, times: usize) {
        self.state().entries[id].deliveries.resize_with(times, Delivery::default);
    }

    pub(super) fn started(&self, message: &Message, will_fail: bool) {
        let mut state = self.state();
        let delivery = state.delivery(message);
        delivery.is_started = true;
        delivery.has_failed = will_fail;
    }

    fn expiry(&self) -> Instant {
        self.lease.map_or(Instant::MAX, |lease| self.rt.now() + lease)
    }

    fn deliver(&self, max: usize) -> Vec<Message> {
        let mut state = self.state();
        let visible = state.queue.range(..(self.rt.now(), usize::MAX));
        let ids: Vec<_> = visible.take(max).map(|(_, id)| *id).collect();

        let deliver = |id| {
            state.schedule(id, Some(self.expiry()));
            state.entries[id].deliveries.push(Delivery::default());
            let attempt = state.entries[id].deliveries.len() as u32;
            Message { id, attempt, replies: Census::default(), _alive: self.alive.enter() }
        };
        ids.into_iter().map(deliver).collect()
    }

    fn record(&self, message: &Message, call: Call, has_fault: bool) {
        let mut state = self.state();
        let delivery = state.delivery(message);
        let has_outcome = delivery.replies.iter().any(|it| *it != Call::Working);
        delivery.replies.push(call);
        delivery.has_fault |= has_fault;

        if call == Call::Working && has_fault {
            state.failed_renewals.push(self.rt.now());
        }
        if call == Call::Working && (has_outcome || self.lease.is_none()) {
            state.violations.push("a renewal after an outcome, or without a lease");
        }
        if message.replies.now() > 1 {
            state.violations.push("overlapping replies");
        }
    }

    fn apply(&self, message: &Message, reply: Reply<'_>) {
        let mut state = self.state();
        let is_stale = state.entries[message.id].deliveries.len() > message.attempt as usize;
        let next = match reply {
            Reply::Done => None,
            _ if is_stale => return,
            Reply::Working => Some(self.expiry()),
            Reply::Retry(delay) => Some(self.rt.now() + delay),
            Reply::Release => Some(*state.delivery(message).released_at.insert(self.rt.now())),
            Reply::Dead(failure) => {
                state.entries[message.id].dead_letter = Some(failure.to_string());
                None
            }
        };
        state.schedule(message.id, next);
    }

    async fn request(&self, fault: Option<Fault>) -> Result<()> {
        match fault {
            Some(Fault::Error) => return Err("connection refused".into()),
            Some(Fault::GiveUp) => Err(GiveUp::new("no such queue")).context("the call failed")?,
            Some(Fault::Panic) => panic!("a bug in the client"),
            Some(Fault::Hang) => pending().await,
            Some(Fault::Slow(time)) => self.rt.sleep(time).await,
            Some(Fault::LostResponse) | None => {}
        }
        Ok(())
    }

    async fn response(&self, fault: Option<Fault>) -> Result<()> {
        self.rt.sleep(ms(2)).await;
        if fault == Some(Fault::LostResponse) { Err("connection reset".into()) } else { Ok(()) }
    }
}

impl Broker for Fake {
    type Message = Message;
    type Error = BoxError;

    async fn fetch(&self, max: usize) -> Result<Vec<Message>> {
        let _fetching = self.fetching.enter();
        self.state().fetches += 1;
        let fault = (self.faults)(Call::Fetch, None, self.elapsed());

        self.request(fault).await?;
        let messages = self.deliver(max.max(self.min_fetch));
        if !messages.is_empty() {
            self.response(fault).await?;
        }
        Ok(messages)
    }

    fn attempt(&self, message: &Message) -> u32 {
        message.attempt
    }

    async fn reply(&self, message: &Message, reply: Reply<'_>) -> Result<()> {
        let _replying = message.replies.enter();
        let call = match reply {
            Reply::Done => Call::Done,
            Reply::Working => Call::Working,
            Reply::Retry(delay) => Call::Retry(delay),
            Reply::Dead(_) => Call::Dead,
            Reply::Release => Call::Release,
        };
        let fault = (self.faults)(call, Some(message.id), self.elapsed());
        self.record(message, call, fault.is_some());

        self.request(fault).await?;
        self.apply(message, reply);
        self.response(fault).await
    }
}
