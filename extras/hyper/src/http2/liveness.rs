//! Decides when the peer of an HTTP/2 connection is overdue.
//!
//! A write only reaches the socket's buffer. Megabytes can wait there and in the network, and a healthy peer may have
//! nothing to say until they arrive. So data counts as in transit until the peer proves that it has read past it, or
//! until even a very slow link would have carried it.

use std::collections::VecDeque;
use std::time::Duration;

use mtaio_runtime::Instant;

use super::frames::Frame;
use super::{Http2Settings, MIB};

/// The transfer time of one byte on the slowest link that we allow for: 8 kB/s.
const TIME_PER_BYTE: Duration = Duration::from_micros(125);

/// The most data that socket buffers are assumed to hold, in bytes.
const MAX_IN_TRANSIT: u32 = 8 * MIB;

/// The bytes of data since the last ping that are worth a receipt. Less arrives within two seconds.
const RECEIPT_THRESHOLD: u64 = 16 * 1024;

/// nghttp2 and Envoy close a connection that owes 1,000 acknowledgements.
const MAX_PINGS: usize = 512;

pub(super) struct Liveness {
    settings: Http2Settings,
    /// The total size of the `DATA` frames written. Its value at a given frame is that frame's offset.
    sent: u64,
    /// When the data written so far should have arrived.
    delivered_by: Instant,
    /// Our unacknowledged pings, oldest first. hyper has at most two: one for keep-alive, and one for shutdown.
    /// The others are receipts.
    pings: VecDeque<Ping>,
    /// The offset of our latest ping.
    pinged: u64,
    has_peer_pinged: bool,
    /// A request whose response will prove that the data before it has arrived. A busy client sends no pings.
    probe: Option<Probe>,
    last_stream: u32,
    /// When the peer last sent something, or made room for a blocked write.
    progress_at: Instant,
    blocked_since: Option<Instant>,
    /// When we sent the first request since the peer last sent anything.
    unanswered_since: Option<Instant>,
}

struct Ping {
    offset: u64,
    delivered_by: Instant,
    is_receipt: bool,
}

struct Probe {
    offset: u64,
    stream: u32,
}

impl Liveness {
    pub(super) const fn new(settings: Http2Settings) -> Self {
        Self {
            settings,
            sent: 0,
            delivered_by: Instant::ZERO,
            pings: VecDeque::new(),
            pinged: 0,
            has_peer_pinged: false,
            probe: None,
            last_stream: 0,
            progress_at: Instant::ZERO,
            blocked_since: None,
            unanswered_since: None,
        }
    }

    pub(super) fn on_frame_sent(&mut self, frame: Frame, now: Instant) {
        match frame {
            Frame::Data { len, .. } => {
                self.sent += u64::from(len);
                let delivered_by = self.delivered_by.max(now) + transfer_time(len.into());
                self.delivered_by = delivered_by.min(now + transfer_time(u64::MAX));
            }
            // Only a client opens streams: a server has always received a stream's headers first.
            Frame::Headers { stream, .. } if stream > self.last_stream => {
                self.last_stream = stream;
                self.probe.get_or_insert(Probe { offset: self.sent, stream });
                self.unanswered_since.get_or_insert(now);
            }
            Frame::Ping => self.on_ping_sent(now, false),
            Frame::Headers { .. } | Frame::PingAck | Frame::GoAway { .. } => {}
        }
    }

    pub(super) fn on_receipt_requested(&mut self, now: Instant) {
        self.on_ping_sent(now, true);
    }

    fn on_ping_sent(&mut self, now: Instant, is_receipt: bool) {
        let delivered_by = self.delivered_by.max(now);
        self.pings.push_back(Ping { offset: self.sent, delivered_by, is_receipt });
        self.pinged = self.sent;
    }

    /// Whether to request a receipt before the next frame that ends a stream.
    pub(super) fn needs_receipt(&self) -> bool {
        // A peer that pings also reads while it is idle. And h2 stops reading while it can't write
        // an acknowledgement, so pings in both directions could deadlock two full sockets.
        self.sent - self.pinged >= RECEIPT_THRESHOLD
            && self.settings.ping_interval.is_some()
            && !self.has_peer_pinged
            && self.pings.len() < MAX_PINGS
    }

    /// Whether the next acknowledgement is a receipt.
    pub(super) fn awaits_receipt(&self) -> bool {
        self.pings.front().is_some_and(|ping| ping.is_receipt)
    }

    pub(super) fn on_frame_received(&mut self, frame: Frame, now: Instant) {
        let received = match frame {
            Frame::PingAck => self.pings.pop_front().map(|ping| ping.offset),
            Frame::Headers { stream, .. } => {
                self.last_stream = self.last_stream.max(stream);
                self.probe.take_if(|probe| probe.stream <= stream).map(|probe| probe.offset)
            }
            Frame::Ping => {
                self.has_peer_pinged = true;
                None
            }
            Frame::Data { .. } | Frame::GoAway { .. } => None,
        };
        if let Some(offset) = received {
            self.delivered_by = self.delivered_by.min(now + transfer_time(self.sent - offset));
        }
    }

    pub(super) const fn on_read(&mut self, now: Instant) {
        self.progress_at = now;
        self.unanswered_since = None;
    }

    pub(super) const fn is_write_blocked(&self) -> bool {
        self.blocked_since.is_some()
    }

    pub(super) const fn set_write_blocked(&mut self, is_blocked: bool, now: Instant) {
        if is_blocked {
            self.blocked_since = Some(now);
        } else {
            self.blocked_since = None;
            self.progress_at = now;
        }
    }

    pub(super) const fn delivered_by(&self) -> Instant {
        self.delivered_by
    }

    /// When to close the connection, unless the peer shows a sign of life first.
    pub(super) fn dead_at(&self) -> Option<Instant> {
        let interval = self.settings.ping_interval?;
        let due = match self.pings.iter().find(|ping| !ping.is_receipt) {
            Some(ping) => ping.delivered_by.max(self.progress_at),
            // A ping can't even be written while the socket is full.
            None => self.blocked_since?.max(self.delivered_by).max(self.progress_at) + interval,
        };
        Some(due + self.settings.ping_timeout)
    }

    /// When to stop sending requests on the connection, unless the server sends something first.
    pub(super) fn suspect_at(&self) -> Option<Instant> {
        // A request can't even be written while the socket is full.
        let stuck_since = self.blocked_since.map(|since| since.max(self.progress_at));
        let since = self.unanswered_since.into_iter().chain(stuck_since).min()?;
        Some(since + self.settings.ping_timeout)
    }
}

fn transfer_time(bytes: u64) -> Duration {
    TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX).min(MAX_IN_TRANSIT)
}
