use std::collections::VecDeque;
use std::time::Duration;

use mtaio_runtime::Instant;

use super::Link;

/// The arrival time of data that is held back, for example by a partition.
pub(super) const HELD: Instant = Instant::MAX;

/// One direction of a connection: the unread data, whether it is in transit or has arrived.
pub(super) struct Pipe {
    bytes: VecDeque<u8>,
    /// The segments of `bytes`, each with its arrival time and length.
    parts: VecDeque<(Instant, usize)>,
    /// When the end of the stream arrives.
    end: Option<Instant>,
    /// The latest arrival time so far. Later data never arrives before it.
    latest: Instant,
    /// When the link finishes transmitting the data written so far.
    sent: Instant,
}

/// The buffer capacity that an empty pipe may keep, in bytes.
const SMALL: usize = 1024;

impl Pipe {
    pub(super) const fn new() -> Self {
        Self {
            bytes: VecDeque::new(),
            parts: VecDeque::new(),
            end: None,
            latest: Instant::ZERO,
            sent: Instant::ZERO,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The arrival time of `count` bytes written now.
    pub(super) fn arrival(
        &mut self,
        now: Instant,
        link: &Link,
        count: usize,
        delay: Duration,
    ) -> Instant {
        self.sent = self.sent.max(now).saturating_add(link.transfer_time(count));
        let arrives = self.sent.saturating_add(link.latency).saturating_add(delay);
        self.latest = self.latest.max(arrives);
        self.latest
    }

    pub(super) fn push(&mut self, bytes: &[u8], arrives: Instant) {
        if bytes.is_empty() {
            return;
        }
        self.bytes.extend(bytes);
        match self.parts.back_mut() {
            Some((at, len)) if *at == arrives => *len += bytes.len(),
            _ => self.parts.push_back((arrives, bytes.len())),
        }
    }

    pub(super) fn close(&mut self, arrives: Instant) {
        self.end.get_or_insert(arrives);
    }

    /// When a read can make progress: the arrival time of the next data or of the end of the stream.
    pub(super) fn next(&self) -> Option<Instant> {
        let data = self.parts.front().map(|(at, _)| *at);
        data.or(self.end).filter(|at| *at < HELD)
    }

    /// The number of bytes that can be read now, up to `most`.
    pub(super) fn arrived(&self, now: Instant, most: usize) -> usize {
        let mut count = 0;
        for (at, len) in &self.parts {
            if *at > now || count >= most {
                break;
            }
            count += len;
        }
        count.min(most)
    }

    /// Whether everything was read, and the end of the stream has arrived.
    pub(super) fn has_ended(&self, now: Instant) -> bool {
        self.bytes.is_empty() && self.end.is_some_and(|at| at <= now)
    }

    /// Whether the end of the stream has arrived by `at`, read or not.
    pub(super) fn is_closed(&self, at: Instant) -> bool {
        self.end.is_some_and(|end| end <= at)
    }

    /// Moves bytes into `buf`. At least `buf.len()` bytes must have arrived.
    pub(super) fn read(&mut self, buf: &mut [u8]) {
        let (first, second) = self.bytes.as_slices();
        let (to_first, to_second) = buf.split_at_mut(first.len().min(buf.len()));
        to_first.copy_from_slice(&first[..to_first.len()]);
        to_second.copy_from_slice(&second[..to_second.len()]);
        self.bytes.drain(..buf.len());
        let mut left = buf.len();
        while left > 0 {
            let Some((_, len)) = self.parts.front_mut() else { break };
            let taken = left.min(*len);
            *len -= taken;
            left -= taken;
            if *len == 0 {
                self.parts.pop_front();
            }
        }
        if self.bytes.is_empty() {
            self.bytes.shrink_to(SMALL);
            self.parts.shrink_to(SMALL / size_of::<(Instant, usize)>());
        }
    }

    /// Holds back the data that has not arrived by `now`.
    pub(super) fn hold(&mut self, now: Instant) {
        let arrivals = self.parts.iter_mut().map(|(at, _)| at).chain(&mut self.end);
        for at in arrivals.filter(|at| **at > now) {
            *at = HELD;
        }
        self.latest = now;
    }

    /// Whether data or the end of the stream is held back.
    pub(super) fn is_holding(&self) -> bool {
        self.end == Some(HELD) || self.parts.back().is_some_and(|(at, _)| *at == HELD)
    }

    /// Schedules held-back data to arrive at `at`.
    pub(super) fn release(&mut self, at: Instant) {
        let arrivals = self.parts.iter_mut().map(|(at, _)| at).chain(&mut self.end);
        for arrival in arrivals.filter(|at| **at == HELD) {
            *arrival = at;
        }
        self.latest = self.latest.max(at);
    }

    /// Drops the held-back data, because it will never be retransmitted.
    pub(super) fn lose_held(&mut self) {
        self.parts.retain(|(at, _)| *at < HELD);
        self.bytes.truncate(self.parts.iter().map(|(_, len)| len).sum());
        self.end = self.end.filter(|at| *at < HELD);
    }
}
