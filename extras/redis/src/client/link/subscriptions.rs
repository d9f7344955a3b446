//! Subscriptions to channels, on a second connection that all listeners of a node share.
//!
//! They can't use the first one: RESP2 allows no other commands beside them, and servers apply a small output buffer limit to
//! subscribers.
//!
//! A task owns the connection while any listener exists. It reconnects with backoff after an error, and when the first
//! connection was replaced, since that may have found a new primary. No error reaches a caller: listeners only learn whether
//! they are subscribed.

use std::collections::{BTreeMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::{AsyncReadExt, AsyncWriteExt, FutureExt};
use mtaio::observable::Observable;
use mtaio::time::{Backoff, timeout};
use mtaio_runtime::{Coop, Runtime, RuntimeExt, TaskName};
use parking_lot::Mutex;

use super::Link;
use crate::protocol::listener::{Event, Listener};
use crate::protocol::resp::{Decoder, Frame, encode};
use crate::transport::connector::Io;

const TASK: TaskName = TaskName::new("mtaio-redis subscriptions");
/// How often the task pings the server, and asks again for channels that were refused.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The delays between connections, before jitter.
const BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(100)).with_max(CHECK_INTERVAL);

pub(super) struct Subscriptions {
    state: Mutex<State>,
    /// Notifies the task that the state has changed.
    signal: Observable<()>,
}

#[derive(Default)]
struct State {
    channels: BTreeMap<Vec<u8>, Channel>,
    has_task: bool,
    /// Whether the task should drop its connection and open a new one.
    is_stale: bool,
    is_closed: bool,
}

#[derive(Default)]
struct Channel {
    listeners: Vec<Weak<dyn Listener>>,
    phase: Phase,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// `SUBSCRIBE` has to be sent.
    #[default]
    Wanted,
    Requested,
    Subscribed,
    Refused,
}

impl Subscriptions {
    pub(super) fn new() -> Self {
        Self { state: Mutex::default(), signal: Observable::new(()) }
    }

    pub(super) fn reconnect(&self) {
        self.state.lock().is_stale = true;
        self.signal.set(());
    }

    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.signal.set(());
    }

    /// Completes when the task has to drop its connection.
    async fn interrupted(&self) {
        let mut signal = self.signal.watch();
        while !self.state.lock().is_interrupted() {
            signal.changed().await;
        }
    }

    /// Sends an event to the listeners of a channel, and records the phase that it implies.
    fn notify(&self, name: &[u8], event: Event<'_>) {
        let mut state = self.state.lock();
        let Some(channel) = state.channels.get_mut(name) else { return };
        match event {
            Event::Subscribed => channel.phase = Phase::Subscribed,
            Event::Lost => channel.phase = Phase::Wanted,
            Event::Message(_) => {}
        }
        let listeners = channel.listeners.clone();
        drop(state);
        listeners.iter().filter_map(Weak::upgrade).for_each(|listener| listener.on_event(event));
    }

    /// Reports the end of a connection. Returns whether it had any subscription.
    fn disconnected(&self) -> bool {
        let state = self.state.lock();
        let names: Vec<Vec<u8>> = state.channels.keys().cloned().collect();
        let had_any = state.channels.values().any(|channel| channel.phase == Phase::Subscribed);
        drop(state);
        for name in names {
            self.notify(&name, Event::Lost);
        }
        had_any
    }
}

impl State {
    const fn is_interrupted(&self) -> bool {
        self.is_stale || self.is_closed
    }

    /// Forgets the listeners that were dropped. Returns whether that has removed a channel.
    fn purge(&mut self) -> bool {
        let before = self.channels.len();
        self.channels.retain(|_, channel| {
            channel.listeners.retain(|listener| listener.strong_count() > 0);
            !channel.listeners.is_empty()
        });
        self.channels.len() < before
    }

    /// Moves the channels that are in one phase to another, and returns their names.
    fn advance(&mut self, from: Phase, to: Phase) -> Vec<Vec<u8>> {
        let channels = self.channels.iter_mut().filter(|(_, channel)| channel.phase == from);
        let names = channels.map(|(name, channel)| {
            channel.phase = to;
            name.clone()
        });
        names.collect()
    }
}

impl Link {
    /// Subscribes to a channel, after the node's key prefix, for as long as the listener exists.
    pub(crate) fn subscribe(self: &Arc<Self>, channel: &[u8], listener: Weak<dyn Listener>) {
        let name = self.facts.prefixed(channel).into_owned();
        let mut state = self.subscriptions.state.lock();
        let channel = state.channels.entry(name).or_default();
        channel.listeners.retain(|listener| listener.strong_count() > 0);
        channel.listeners.push(listener);
        // Subscribing again confirms the subscription to the new listener.
        channel.phase = Phase::Wanted;
        let had_task = std::mem::replace(&mut state.has_task, true);
        drop(state);
        if had_task {
            self.subscriptions.signal.set(());
        } else {
            self.rt.spawn_detached(TASK, Task { link: Arc::clone(self), is_done: false }.run());
        }
    }
}

struct Task {
    link: Arc<Link>,
    is_done: bool,
}

impl Task {
    async fn run(mut self) {
        let link = Arc::clone(&self.link);
        let Link { rt, subscriptions, .. } = &*link;
        // The first connection counts as a retry, so its failure is followed by the second delay.
        let mut delays = BACKOFF.clamped_delays(rt);
        delays.next();
        while self.is_needed() {
            // The connector and its stream are user code and may panic.
            let serving = AssertUnwindSafe(serve(&link)).catch_unwind();
            select(pin!(subscriptions.interrupted()), pin!(serving)).await;
            if subscriptions.disconnected() {
                delays.reset();
            }

            let backoff = delays.next_delay();
            let jitter = 0.5 + rt.entropy() as f64 / u64::MAX as f64 / 2.0;
            select(pin!(subscriptions.interrupted()), pin!(rt.sleep(backoff.mul_f64(jitter))))
                .await;
        }
    }

    fn is_needed(&mut self) -> bool {
        let mut state = self.link.subscriptions.state.lock();
        state.purge();
        self.is_done = state.is_closed || state.channels.is_empty();
        (state.has_task, state.is_stale) = (!self.is_done, false);
        !self.is_done
    }
}

impl Drop for Task {
    /// Handles a runtime shutdown.
    fn drop(&mut self) {
        if !self.is_done {
            self.link.subscriptions.disconnected();
            self.link.subscriptions.state.lock().has_task = false;
        }
    }
}

/// Opens a connection and serves it. Returns `None` when it has failed, or when it is not worth keeping.
async fn serve(link: &Link) -> Option<()> {
    let Link { rt, settings, subscriptions, .. } = link;
    let opened = timeout(rt, settings.connect_timeout, link.handshake(&[], None)).await;
    let (stream, decoder, _) = opened.ok()?.ok()?;
    let mut session = Session { stream, decoder, due: VecDeque::new() };
    let mut signal = subscriptions.signal.watch();
    let mut check_at = rt.now().saturating_add(CHECK_INTERVAL);
    let mut buffer = vec![0; 4096];
    loop {
        Coop::new().await;
        let wanted = subscriptions.state.lock().advance(Phase::Wanted, Phase::Requested);
        let mut requests: Vec<Request> = wanted.into_iter().map(Request::Subscribe).collect();
        if rt.now() >= check_at {
            check_at = rt.now().saturating_add(CHECK_INTERVAL);
            requests.extend(check(subscriptions)?);
        }
        if !requests.is_empty() {
            let exchange = session.exchange(requests, &mut buffer, subscriptions);
            timeout(rt, settings.timeout, exchange).await.ok()??;
            let state = subscriptions.state.lock();
            if state.channels.values().all(|channel| channel.phase == Phase::Refused) {
                return None;
            }
        }
        let read = {
            let (changed, check) = (pin!(signal.changed()), pin!(rt.sleep_until(check_at)));
            match select(session.stream.read(&mut buffer), select(changed, check)).await {
                Either::Left((size, _)) => Some(size.ok()?),
                Either::Right(_) => None,
            }
        };
        if let Some(size) = read {
            session.receive(&buffer[..size], subscriptions)?;
        }
    }
}

/// Returns the requests of a periodic check, or `None` if a channel has lost its listeners. Reconnecting unsubscribes from it,
/// and needs no further permission.
fn check(subscriptions: &Subscriptions) -> Option<Vec<Request>> {
    let mut state = subscriptions.state.lock();
    if state.purge() {
        return None;
    }
    let refused = state.advance(Phase::Refused, Phase::Requested);
    Some(refused.into_iter().map(Request::Subscribe).chain([Request::Ping]).collect())
}

enum Request {
    /// One channel per command, since the server refuses a command as a whole.
    Subscribe(Vec<u8>),
    Ping,
}

/// An open connection. Its methods return `None` if it has failed.
struct Session {
    stream: Pin<Box<dyn Io>>,
    decoder: Decoder,
    /// The requests that await their replies.
    due: VecDeque<Request>,
}

impl Session {
    /// Sends requests, and receives until all have their replies.
    async fn exchange(
        &mut self,
        requests: Vec<Request>,
        buffer: &mut [u8],
        subscriptions: &Subscriptions,
    ) -> Option<()> {
        let mut commands = Vec::new();
        for request in &requests {
            match request {
                Request::Subscribe(name) => encode(&mut commands, &[b"SUBSCRIBE", name]),
                Request::Ping => encode(&mut commands, &[b"PING"]),
            }
        }
        self.due.extend(requests);
        self.stream.write_all(&commands).await.ok()?;
        self.stream.flush().await.ok()?;
        while !self.due.is_empty() {
            Coop::new().await;
            let size = self.stream.read(buffer).await.ok()?;
            self.receive(&buffer[..size], subscriptions)?;
        }
        Some(())
    }

    /// Handles the result of a read, which is empty if the server has closed the connection.
    fn receive(&mut self, mut input: &[u8], subscriptions: &Subscriptions) -> Option<()> {
        if input.is_empty() {
            return None;
        }
        while let Some(frame) = self.decoder.decode(&mut input).ok()? {
            if let Frame::Push(parts) | Frame::Array(parts) = &frame
                && let [Frame::Bulk(kind), Frame::Bulk(name), content] = &parts[..]
                && kind == b"message"
            {
                if let Frame::Bulk(message) = content {
                    subscriptions.notify(name, Event::Message(message));
                }
                continue;
            }
            match (self.due.pop_front()?, frame) {
                (Request::Subscribe(name), Frame::Push(_) | Frame::Array(_)) => {
                    subscriptions.notify(&name, Event::Subscribed);
                }
                (Request::Subscribe(name), _) => {
                    subscriptions.state.lock().channels.get_mut(&name)?.phase = Phase::Refused;
                }
                (Request::Ping, _) => {}
            }
        }
        Some(())
    }
}
