use std::time::Duration;

use crate::choice::{Chance, SplitMix64, Stream};
use crate::faults::{GRADES, graded};
use crate::shared::Shared;

/// Validates a probability setting. This is a macro because a panic in a `const fn` can't format the setting's name.
macro_rules! chance {
    ($setting:ident, $probability:expr) => {
        match Chance::new($probability) {
            Some(chance) => chance,
            None => panic!(concat!(
                "`Link::",
                stringify!($setting),
                "` was given an invalid probability, expected 0 to 1"
            )),
        }
    };
}

/// The properties of the link between two hosts: its speed, and the faults of its connections.
///
/// Default: no latency, unlimited bandwidth, no faults. A setting applies in both directions. What happens to a
/// connection is drawn from the seed, so a failing run can be replayed, and a shrunk run has only the faults that
/// matter.
///
/// # Panics
///
/// The setters panic if a probability is not between 0 and 1, if a duration exceeds 365 days, or if the
/// bandwidth or the buffer is 0.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// # use mtaio_runtime as mtaio;
/// use mtaio::{Network, Runtime};
/// use mtaio_sim::Sim;
/// use mtaio_sim::net::{Link, Net};
///
/// const HARSH: Link = Link::new()
///     .latency(Duration::from_millis(2))
///     .jitter(Duration::from_millis(50))
///     .partial_io(0.1)
///     .resets(0.1)
///     .half_open(0.02)
///     .refused_connects(0.05)
///     .hanging_connects(0.02);
///
/// Sim::run(1, |rt| async move {
///     let net = Net::new(&rt);
///     net.set_all_links(HARSH);
///     net.set_link("api", "redis", Link::new().latency(Duration::from_millis(40)));
///
///     let _listener = net.host("redis").listen(6379)?;
///     let start = rt.now();
///     net.host("api").dial("redis", 6379).await?;
///     assert_eq!(rt.now() - start, Duration::from_millis(80)); // One round trip.
///     std::io::Result::Ok(())
/// })?;
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
#[doc(alias = "fault injection")]
#[doc(alias = "chaos")]
#[must_use = "settings do nothing until they are passed to `Net::set_all_links`"]
pub struct Link {
    pub(super) latency: Duration,
    jitter: Duration,
    /// In bytes per second. 0 is unlimited.
    bandwidth: u64,
    pub(super) buffer: usize,
    partial_io: Chance,
    resets: Chance,
    half_open: Chance,
    refused_connects: Chance,
    hanging_connects: Chance,
}

/// A fault of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Refused,
    Hangs,
    Breaks(Break),
}

/// How a connection breaks while write number `at` is in transit. Writes in both directions are counted together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Break {
    pub(super) at: u64,
    pub(super) how: How,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum How {
    /// The data is lost, and both sides get a reset.
    Reset,
    /// Like `Reset`, but the first half of the data arrives.
    ResetInside,
    /// Data stops arriving, and neither side is notified.
    Silent,
}

/// A connection can only break during its first `BREAKS` writes.
const BREAKS: u64 = 127;

const YEAR: Duration = Duration::from_hours(365 * 24);

impl Link {
    /// Creates a fast link without faults.
    pub const fn new() -> Self {
        Self {
            latency: Duration::ZERO,
            jitter: Duration::ZERO,
            bandwidth: 0,
            buffer: 64 * 1024,
            partial_io: Chance::NEVER,
            resets: Chance::NEVER,
            half_open: Chance::NEVER,
            refused_connects: Chance::NEVER,
            hanging_connects: Chance::NEVER,
        }
    }

    /// Sets the one-way latency. Connecting takes one round trip. Default:
    /// zero.
    pub const fn latency(mut self, latency: Duration) -> Self {
        assert!(
            latency.as_secs() <= YEAR.as_secs(),
            "`Link::latency` was given more than 365 days"
        );
        self.latency = latency;
        self
    }

    /// Delays each write by up to `most` on top of the latency. The data of a connection still
    /// arrives in order. Default: zero.
    pub const fn jitter(mut self, most: Duration) -> Self {
        assert!(most.as_secs() <= YEAR.as_secs(), "`Link::jitter` was given more than 365 days");
        self.jitter = most;
        self
    }

    /// Limits the speed of each direction of a connection. Default: no limit.
    #[doc(alias = "throughput")]
    pub const fn bandwidth(mut self, bytes_per_second: u64) -> Self {
        assert!(bytes_per_second > 0, "`Link::bandwidth` was given 0, expected 1 or more");
        self.bandwidth = bytes_per_second;
        self
    }

    /// Limits the number of unread bytes in each direction of a connection. Writes wait while the buffer is full.
    /// Default: 64 KiB.
    #[doc(alias = "backpressure")]
    #[doc(alias = "window")]
    pub const fn buffer(mut self, bytes: usize) -> Self {
        assert!(bytes > 0, "`Link::buffer` was given 0, expected 1 or more");
        self.buffer = bytes;
        self
    }

    /// Sets the probability that a read or write transfers only part of the data: one byte, half
    /// of it, or all but one byte. Default: 0.
    #[doc(alias = "short read")]
    #[doc(alias = "partial write")]
    pub const fn partial_io(mut self, probability: f64) -> Self {
        self.partial_io = chance!(partial_io, probability);
        self
    }

    /// Sets the probability that a connection is reset at one of its first 127 writes, with earlier writes more likely.
    /// That write is lost, either entirely or from its midpoint on. Default: 0.
    #[doc(alias = "connection reset by peer")]
    pub const fn resets(mut self, probability: f64) -> Self {
        self.resets = chance!(resets, probability);
        self
    }

    /// Sets the probability that a connection stops delivering data at one of its first 127 writes.
    /// Neither side gets an error [for minutes](super#guarantees), so each of them needs a timeout.
    /// Default: 0.
    pub const fn half_open(mut self, probability: f64) -> Self {
        self.half_open = chance!(half_open, probability);
        self
    }

    /// Sets the probability that a connection is refused even though the server is listening. Default: 0.
    #[doc(alias = "connection refused")]
    pub const fn refused_connects(mut self, probability: f64) -> Self {
        self.refused_connects = chance!(refused_connects, probability);
        self
    }

    /// Sets the probability that a connection attempt hangs forever. An operating system gives up after minutes;
    /// here the client needs a timeout. Default: 0.
    #[doc(alias = "connect timeout")]
    pub const fn hanging_connects(mut self, probability: f64) -> Self {
        self.hanging_connects = chance!(hanging_connects, probability);
        self
    }

    /// Draws the fault of a new connection, if it has one.
    pub(super) fn draw_fault(&self, sim: &Shared) -> Option<Fault> {
        let all = [self.refused_connects, self.hanging_connects, self.resets, self.half_open];
        if all.iter().all(|chance| chance.is_never()) {
            return None;
        }
        let [refused, hanging, resets, half_open] = all;
        let breaks = |how: u64, generator: &mut SplitMix64| {
            // Each order of magnitude is equally likely.
            let scale = 1 << generator.below(7);
            3 + 3 * (scale - 1 + generator.below(scale)) + how
        };
        let mut state = sim.lock();
        let chosen = state.choices.decide(Stream::Connection, 3 + 3 * BREAKS, |generator| {
            if refused.hits(generator) {
                1
            } else if hanging.hits(generator) {
                2
            } else if resets.hits(generator) {
                let how = generator.below(2);
                breaks(how, generator)
            } else if half_open.hits(generator) {
                breaks(2, generator)
            } else {
                0
            }
        });
        Some(match chosen {
            0 => return None,
            1 => Fault::Refused,
            2 => Fault::Hangs,
            breaks => {
                let how = [How::Reset, How::ResetInside, How::Silent][(breaks % 3) as usize];
                Fault::Breaks(Break { at: breaks / 3 - 1, how })
            }
        })
    }

    /// Draws the delay of one write on top of the latency.
    pub(super) fn draw_delay(&self, sim: &Shared) -> Duration {
        if self.jitter.is_zero() {
            return Duration::ZERO;
        }
        graded(self.jitter, sim.lock().choices.choose(Stream::Delay, GRADES + 1))
    }

    /// Draws how many of `count` bytes a read or write transfers.
    pub(super) fn draw_part(&self, sim: &Shared, count: usize) -> usize {
        if self.partial_io.is_never() || count < 2 {
            return count;
        }
        let mut state = sim.lock();
        let chosen = state.choices.decide(Stream::Fragment, 4, |generator| {
            if self.partial_io.hits(generator) { 1 + generator.below(3) } else { 0 }
        });
        [count, 1, count / 2, count - 1][chosen as usize]
    }

    /// How long it takes to transmit `count` bytes at the link's bandwidth.
    pub(super) fn transfer_time(&self, count: usize) -> Duration {
        match self.bandwidth {
            0 => Duration::ZERO,
            bandwidth => {
                let nanos = count as u128 * 1_000_000_000 / u128::from(bandwidth);
                Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
            }
        }
    }
}

impl Default for Link {
    fn default() -> Self {
        Self::new()
    }
}
