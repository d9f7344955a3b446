//! A broker in memory, with leases, an outage and a throttle. Like NATS, it counts every delivery.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use mtaio::pipeline::{Broker, Reply};
use mtaio::{GiveUp, Instant, Runtime, RuntimeExt};
use parking_lot::Mutex;

use crate::world::{Error, World, ms};

/// The most messages in one fetch, for a broker that has a limit.
const MAX_FETCH: usize = 10;
/// The messages that wait at a broker that throttles.
const BACKLOG: u64 = 120;
/// The longest time for which a fetch waits for a message.
const LONG_POLL: Duration = ms(1_000);
/// Messages that are stored within this time count once more, so that a slower consumer is `worse`.
const PROMPT: Duration = ms(10_000);

#[derive(Clone)]
pub(super) struct Model {
    w: World,
    outage: Range<Instant>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    queue: BTreeMap<u64, Entry>,
    /// The messages that are stored, or are dead letters.
    safe: BTreeSet<u64>,
    stored: BTreeSet<u64>,
    last_fetch: Option<Instant>,
}

struct Entry {
    /// `Instant::MAX` while a consumer holds it without a lease.
    visible_at: Instant,
    deliveries: u32,
}

#[derive(Debug)]
pub(super) struct Message {
    pub(super) id: u64,
    attempt: u32,
}

/// The minimum time between two fetches that the broker accepts.
fn throttle(w: &World) -> Option<Duration> {
    w.time("throttle_ms", "none none none none none none 100 500")
}

impl Model {
    pub(super) fn new(w: &World) -> Self {
        let entry = |id| (id, Entry { visible_at: w.now(), deliveries: 0 });
        let messages =
            if throttle(w).is_some() { BACKLOG } else { w.number("messages", "4 12 40") };
        let queue = (0..messages).map(entry).collect();
        let state = Arc::new(Mutex::new(State { queue, ..State::default() }));

        let start = w.now() + w.about(ms(w.number("outage_after", "1 500 500")), "outage");
        let outage = start..start + ms(w.number("down_ms", "2000 15000"));
        Self { w: w.clone(), outage, state }
    }

    pub(super) fn lease(&self) -> Option<Duration> {
        self.w.time("lease", "none 1000 4000")
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().queue.is_empty()
    }

    pub(super) fn has_backlog(&self) -> bool {
        throttle(&self.w).is_some()
    }

    /// Counts the messages that are still queued as safe, since a later consumer gets them.
    pub(super) fn secure_queued(&self) {
        let mut state = self.state.lock();
        for id in Vec::from_iter(state.queue.keys().copied()) {
            self.secure(&mut state, id);
        }
    }

    /// Requeues the messages that the consumer held without a lease.
    pub(super) fn disconnect(&self) {
        for entry in self.state.lock().queue.values_mut() {
            if entry.visible_at == Instant::MAX {
                entry.visible_at = self.w.now();
            }
        }
    }

    /// The consumer's idempotent insert.
    pub(super) async fn store(self, ids: Vec<u64>) -> Result<(), Error> {
        let w = &self.w;
        w.sleep(w.about(ms(20), ("store", &ids))).await;
        w.log("store", format_args!("{ids:?}"));

        let mut state = self.state.lock();
        for id in ids {
            self.secure(&mut state, id);
            if state.stored.insert(id) {
                w.succeed("stored");
                if w.now() < Instant::ZERO + PROMPT {
                    w.succeed("stored_promptly");
                }
            }
        }
        Ok(())
    }

    fn secure(&self, state: &mut State, id: u64) {
        if state.safe.insert(id) {
            self.w.deliver("message");
        }
    }

    fn expiry(&self) -> Instant {
        self.lease().map_or(Instant::MAX, |lease| self.w.now() + lease)
    }

    /// Returns `None` if the fetch is throttled.
    fn take(&self, max: usize) -> Option<Vec<Message>> {
        let now = self.w.now();
        let mut state = self.state.lock();
        if state.last_fetch.zip(throttle(&self.w)).is_some_and(|(last, gap)| now < last + gap) {
            return None;
        }
        state.last_fetch = Some(now);

        let visible = state.queue.iter_mut().filter(|(_, entry)| entry.visible_at <= now);

        let deliver = |(id, entry): (&u64, &mut Entry)| {
            entry.visible_at = self.expiry();
            entry.deliveries += 1;
            Message { id: *id, attempt: entry.deliveries }
        };
        Some(visible.take(max).map(deliver).collect())
    }

    fn apply(&self, message: &Message, reply: Reply<'_>) {
        let mut state = self.state.lock();
        let Some(entry) = state.queue.get_mut(&message.id) else { return };

        match reply {
            Reply::Done => drop(state.queue.remove(&message.id)),
            _ if entry.deliveries > message.attempt => {}
            Reply::Working => entry.visible_at = self.expiry(),
            Reply::Retry(delay) => entry.visible_at = self.w.now() + delay,
            Reply::Release => entry.visible_at = self.w.now(),
            Reply::Dead(_) => {
                state.queue.remove(&message.id);
                self.secure(&mut state, message.id);
            }
        }
    }

    /// Runs `action` on the broker, unless the outage affects this `call`.
    async fn round_trip<T>(
        &self,
        call: &str,
        id: u64,
        action: impl FnOnce() -> T,
    ) -> Result<T, Error> {
        let w = &self.w;
        let key = (call, id, w.next_attempt(call, id));
        let one_way = w.about(ms(w.number("broker_ms", "1 10")), key);
        w.sleep(one_way).await;

        let calls = w.choose("failing_calls", "all fetch reply");
        let fault = w.choose("outage", "none none error error hang lost_response give_up");
        let is_affected = self.outage.contains(&w.now()) && (calls == "all" || calls == call);
        let result = match if is_affected { fault } else { "none" } {
            "none" => Ok(action()),
            "error" => Err("connection refused".into()),
            // A fetch may wait indefinitely, so only the client can end it.
            "hang" if call == "fetch" => {
                w.sleep_until(self.outage.end).await;
                Err("connection reset".into())
            }
            "hang" => pending().await,
            "give_up" => Err(GiveUp::new("no such queue").into()),
            _ => {
                action();
                if call == "fetch" {
                    self.disconnect();
                }
                Err("connection reset".into())
            }
        };

        w.sleep(one_way).await;
        result.inspect_err(|error| w.log("broker_error", format_args!("{call} {id}: {error}")))
    }
}

impl Broker for Model {
    type Message = Message;
    type Error = Error;

    async fn fetch(&self, max: usize) -> Result<Vec<Message>, Error> {
        let w = &self.w;
        let limit = match w.choose("fetch_limit", "none none none none returns_fewer rejects") {
            "rejects" if max > MAX_FETCH => return Err("the fetch is too large".into()),
            "returns_fewer" => max.min(MAX_FETCH),
            _ => max,
        };

        if !w.flag("short_poll") {
            let next = self.state.lock().queue.values().map(|entry| entry.visible_at).min();
            w.sleep_until(next.unwrap_or(Instant::MAX).min(w.now() + LONG_POLL)).await;
        }

        let Some(messages) = self.round_trip("fetch", 0, || self.take(limit)).await? else {
            w.log("throttled", "");
            return Err("too many requests".into());
        };
        if !messages.is_empty() {
            let ids = Vec::from_iter(messages.iter().map(|message| message.id));
            w.log("fetch", format_args!("{ids:?}"));
        }
        Ok(messages)
    }

    fn attempt(&self, message: &Message) -> u32 {
        message.attempt
    }

    async fn reply(&self, message: &Message, reply: Reply<'_>) -> Result<(), Error> {
        let Message { id, attempt } = message;
        let text = match reply {
            Reply::Dead(failure) => format!("Dead({failure})"),
            reply => format!("{reply:?}"),
        };
        self.w.log("reply", format_args!("{id} attempt {attempt}: {text}"));
        self.round_trip("reply", *id, || self.apply(message, reply)).await
    }
}
