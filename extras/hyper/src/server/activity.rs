//! Tracks what a connection is doing, and since when.
//!
//! hyper doesn't expose this, so it is derived from the reads, writes, requests and body chunks that pass through
//! our wrappers. Those only update counters. The connection's task then calls [`Activity::observe`] once per poll,
//! which works out the [`Phase`] and reads the clock if the phase has changed or advanced.

use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, SystemTime};

use futures_util::task::AtomicWaker;
use http::{HeaderValue, Version};
use mtaio_runtime::{DynRuntime, Instant, Runtime};
use parking_lot::Mutex;

/// How long a connection must have been quiet before the server closes it early. A client that was active more
/// recently may have a request on the way, which HTTP/1.1 would lose.
pub(super) const GRACE: Duration = Duration::from_secs(1);

/// The last second of the year 9999, the latest time that an HTTP date can represent.
const MAX_DATE: u64 = 253_402_300_799;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Waiting for the first request, or for the remaining headers of a later one.
    Headers,
    /// The service is handling a request, or producing a response body.
    Handling,
    /// Every request is waiting for the client to read its response.
    Sending,
    /// Between requests.
    Idle,
}

/// How soon the server wants a connection to end. It only ever moves down this list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    Open,
    /// The server is shutting down, or needs the slot. The next response is the last one.
    Draining,
    /// hyper has been asked to close the connection after the requests in flight.
    Closing,
    /// Another connection needs the slot. This one ends as soon as it has no request in flight.
    Evicted,
    /// The connection is closed immediately, and its requests are cancelled.
    Aborted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    /// There has been no request yet.
    Unknown,
    Http1,
    Http2,
}

/// The state of a connection after a poll.
#[derive(Clone, Copy, Debug)]
pub(super) struct Status {
    pub(super) phase: Phase,
    /// When the phase began or last advanced.
    pub(super) since: Instant,
    /// When the HTTP/2 responses written so far should have arrived. Closing the socket earlier could lose them.
    pub(super) delivered_by: Instant,
    pub(super) mode: Mode,
    pub(super) protocol: Protocol,
}

/// Shared by a connection's task, its requests and the accept loop.
pub(super) struct Activity {
    pub(super) rt: DynRuntime,
    state: Mutex<State>,
    /// Wakes the connection's task when the mode changes.
    task: AtomicWaker,
}

struct State {
    status: Status,
    requests: usize,
    /// The requests whose response body is waiting for hyper to take the next chunk.
    backpressured: usize,
    unsent_chunks: usize,
    is_write_blocked: bool,
    is_reading_headers: bool,
    /// Restarts the phase's timeout. Header bytes don't set it, or a slow client could stay forever.
    has_advanced: bool,
    /// The `Date` header, and the second that it was formatted for.
    date: Option<(u64, HeaderValue)>,
}

impl State {
    const fn phase(&self) -> Phase {
        if self.is_write_blocked || (self.unsent_chunks > 0 && self.backpressured == self.requests)
        {
            Phase::Sending
        } else if self.requests > 0 {
            Phase::Handling
        } else if self.is_reading_headers {
            Phase::Headers
        } else {
            Phase::Idle
        }
    }

    const fn is_busy(&self) -> bool {
        matches!(self.phase(), Phase::Handling | Phase::Sending)
    }
}

impl Activity {
    pub(super) fn new(rt: &DynRuntime) -> Self {
        let (phase, mode, protocol) = (Phase::Headers, Mode::Open, Protocol::Unknown);
        let state = State {
            status: Status { phase, since: rt.now(), delivered_by: Instant::ZERO, mode, protocol },
            requests: 0,
            backpressured: 0,
            unsent_chunks: 0,
            is_write_blocked: false,
            is_reading_headers: true,
            has_advanced: false,
            date: None,
        };
        Self { rt: rt.clone(), state: Mutex::new(state), task: AtomicWaker::new() }
    }

    pub(super) fn observe(&self, waker: &Waker) -> Status {
        self.task.register(waker);
        let mut state = self.state.lock();
        let phase = state.phase();
        if std::mem::take(&mut state.has_advanced) || phase != state.status.phase {
            state.status.phase = phase;
            state.status.since = self.rt.now();
        }
        state.status
    }

    pub(super) fn mode(&self) -> Mode {
        self.state.lock().status.mode
    }

    pub(super) fn protocol(&self) -> Protocol {
        self.state.lock().status.protocol
    }

    pub(super) fn set_mode(&self, mode: Mode) {
        let mut state = self.state.lock();
        state.status.mode = state.status.mode.max(mode);
        // The client gets a full grace period to react to the close.
        state.has_advanced |= mode == Mode::Closing && !state.is_busy();
        drop(state);
        self.task.wake();
    }

    pub(super) fn has_requests(&self) -> bool {
        self.state.lock().is_busy()
    }

    /// The number of HTTP/2 requests in flight.
    pub(super) fn streams(&self) -> usize {
        let state = self.state.lock();
        if state.status.protocol == Protocol::Http2 { state.requests } else { 0 }
    }

    /// Whether closing the connection now could lose a response.
    pub(super) fn is_busy(&self) -> bool {
        let state = self.state.lock();
        state.is_busy() || state.status.delivered_by > self.rt.now()
    }

    /// Returns when the connection became idle, or `None` if it can't be evicted or is already being evicted.
    pub(super) fn evictable_since(&self, now: Instant) -> Option<Instant> {
        let state = self.state.lock();
        let Status { phase, since, delivered_by, mode, .. } = state.status;
        let is_current = !state.has_advanced && state.phase() == phase;
        let is_leaving = mode >= Mode::Evicted || (mode != Mode::Open && delivered_by > now);
        (is_current && !state.is_busy() && !is_leaving).then_some(since)
    }

    pub(super) fn set_delivered_by(&self, time: Instant) {
        self.state.lock().status.delivered_by = time;
    }

    pub(super) fn on_read(&self) {
        let mut state = self.state.lock();
        // Between requests, HTTP/2 also exchanges pings and settings.
        if state.status.protocol == Protocol::Http1 && state.requests == 0 {
            state.is_reading_headers = true;
            // If hyper keeps reading after it was asked to close, this is a request body that has outlived its
            // response.
            state.has_advanced |= state.status.mode == Mode::Closing;
        }
    }

    pub(super) fn set_write_blocked(&self, is_blocked: bool) {
        let mut state = self.state.lock();
        state.is_write_blocked = is_blocked;
        state.has_advanced |= !is_blocked;
    }

    /// Returns the `Date` header according to the runtime's wall clock. hyper would use the system clock.
    pub(super) fn date(&self) -> Option<HeaderValue> {
        let since_epoch = self.rt.wall_clock().duration_since(SystemTime::UNIX_EPOCH).ok()?;
        let second = since_epoch.as_secs().min(MAX_DATE);
        let cached = &mut self.state.lock().date;
        if cached.as_ref().is_none_or(|(formatted, _)| *formatted != second) {
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(second);
            *cached = Some((second, httpdate::fmt_http_date(time).try_into().ok()?));
        }
        cached.as_ref().map(|(_, date)| date.clone())
    }
}

/// Counts a request as in flight, from its headers to the end of its response body.
pub(super) struct InFlight {
    pub(super) activity: Arc<Activity>,
    is_backpressured: bool,
}

impl InFlight {
    pub(super) fn new(activity: &Arc<Activity>, version: Version) -> Self {
        let mut state = activity.state.lock();
        state.status.protocol =
            if version == Version::HTTP_2 { Protocol::Http2 } else { Protocol::Http1 };
        state.requests += 1;
        state.is_reading_headers = false;
        state.has_advanced = true;
        Self { activity: Arc::clone(activity), is_backpressured: false }
    }

    /// The response body has produced a chunk. hyper asks for the next one when the client has made room.
    pub(super) fn on_chunk(&mut self) -> Unsent {
        let mut state = self.activity.state.lock();
        state.unsent_chunks += 1;
        state.backpressured += usize::from(!std::mem::replace(&mut self.is_backpressured, true));
        Unsent { activity: Arc::clone(&self.activity) }
    }

    /// hyper has room for a chunk, and is waiting for the response body.
    pub(super) fn on_body_pending(&mut self) {
        if std::mem::take(&mut self.is_backpressured) {
            self.activity.state.lock().backpressured -= 1;
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut state = self.activity.state.lock();
        state.requests -= 1;
        state.backpressured -= usize::from(self.is_backpressured);
    }
}

/// Counts a chunk of a response body as unsent. hyper drops a body as soon as it has queued the last chunk.
pub(super) struct Unsent {
    activity: Arc<Activity>,
}

impl Unsent {
    pub(super) fn on_partly_sent(&self) {
        self.activity.state.lock().has_advanced = true;
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        let mut state = self.activity.state.lock();
        state.unsent_chunks -= 1;
        state.has_advanced = true;
    }
}
