use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mtaio::ConfigError;
use mtaio::time::{Backoff, Jitter};
use mtaio_runtime::{DynRuntime, Runtime};

use super::consumer::{Consumer, Shared};
use super::group::Group;
use super::id::Id;
use super::node::StreamNode;

/// Where a new consumer group starts reading.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// At the oldest entry in the stream.
    #[default]
    Oldest,
    /// At the first entry published after the group is created.
    Next,
    /// After the entry with this id, such as `1766304000000-0` or `1766304000000`.
    After(String),
}

/// A builder for a [`Consumer`], created by [`Consumer::builder`].
#[must_use = "a builder does nothing until `build`"]
pub struct ConsumerBuilder {
    node: Arc<dyn StreamNode>,
    stream: String,
    group: String,
    start: Start,
    pub(super) settings: Settings,
    max_dead: u64,
    deletes: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) lease: Duration,
    pub(super) max_attempts: u32,
    pub(super) backoff: Backoff,
    pub(super) max_retrying: usize,
    pub(super) poll: Duration,
}

const HOUR: Duration = Duration::from_hours(1);
const MAX_NAME_LEN: usize = 512;

impl ConsumerBuilder {
    pub(super) fn new<N: StreamNode + Clone>(node: &N, stream: String, group: String) -> Self {
        let backoff = Backoff::exponential(Duration::from_secs(1)).with_max(HOUR);
        let settings = Settings {
            lease: Duration::from_secs(30),
            max_attempts: 20,
            backoff: backoff.with_jitter(Jitter::Equal),
            max_retrying: 10_000,
            poll: Duration::from_millis(100),
        };
        let node = Arc::new(node.clone());
        let (start, max_dead, deletes) = (Start::default(), 1_000_000, false);
        Self { node, stream, group, start, settings, max_dead, deletes }
    }

    /// Sets where the group starts if it doesn't exist yet. Default: [`Start::Oldest`], so that nothing is missed.
    pub fn start(mut self, start: Start) -> Self {
        self.start = start;
        self
    }

    /// Sets how long an entry can go without renewal before another consumer claims it. Entries are renewed during
    /// processing, so work may take longer. Default: 30 s.
    ///
    /// Use the same value on all instances. Other programs in the group don't renew their entries, so the lease must
    /// exceed their longest processing time. If they call `XAUTOCLAIM`, its minimum idle time must be
    /// at least the lease.
    #[doc(alias = "min-idle-time")]
    #[doc(alias = "visibility timeout")]
    pub const fn lease(mut self, lease: Duration) -> Self {
        self.settings.lease = lease;
        self
    }

    /// Sets the number of attempts before an entry becomes a [dead letter](Consumer::dead_letters). Attempts that end
    /// in a crash count too. Default: 20, which takes about 6 hours.
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.settings.max_attempts = attempts;
        self
    }

    /// Sets the backoff between attempts. An error's [`retry_after`](mtaio::Retryable::retry_after) can extend
    /// it to up to an hour. Default: exponential from 1 s to 1 h, with [`Jitter::Equal`].
    ///
    /// Only the instance where an entry failed knows its backoff. If that instance exits, the entry
    /// is retried when its lease expires.
    pub const fn backoff(mut self, backoff: Backoff) -> Self {
        self.settings.backoff = backoff;
        self
    }

    /// Sets how many failed entries may await a retry. At this limit, the consumer leaves new entries in the stream.
    /// Raise it if one tenant's failures must not stop the others. Default: 10,000.
    ///
    /// Don't raise it into the millions: every few seconds, the consumer renews each entry that
    /// waits for longer than its lease.
    #[doc(alias = "backpressure")]
    pub const fn max_retrying(mut self, entries: usize) -> Self {
        self.settings.max_retrying = entries;
        self
    }

    /// Sets how many dead letters are kept, approximately. Beyond that, the oldest are dropped.
    /// Default: 1,000,000, which can fill a shared server.
    pub const fn max_dead(mut self, entries: u64) -> Self {
        self.max_dead = entries;
        self
    }

    /// Sets how long a new entry may go unnoticed while the consumer is idle. Default: 100 ms.
    ///
    /// An idle consumer polls at this interval, and more often right after receiving an entry.
    #[doc(alias = "BLOCK")]
    #[doc(alias = "latency")]
    pub const fn poll_interval(mut self, interval: Duration) -> Self {
        self.settings.poll = interval;
        self
    }

    /// Deletes entries once they are finished or dead-lettered, so that the stream holds only outstanding work. Use
    /// this only if no other group reads the stream. By default, entries stay until the publisher trims them.
    #[doc(alias = "XDEL")]
    pub const fn delete_finished(mut self) -> Self {
        self.deletes = true;
        self
    }

    /// Builds the consumer without contacting the server.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a setting is invalid. The names of the stream and the group must be 1 to
    /// 512 bytes long, `lease` 1 s to 1 h, `poll_interval` 1 ms to 1 h, and counts at least 1.
    pub fn build<R: Runtime>(self, rt: &R) -> Result<Consumer, ConfigError> {
        let Self { node, stream, group, start, settings, max_dead, deletes } = self;
        check_name("stream", &stream)?;
        check_name("group", &group)?;
        // In a cluster, the dead letters must be in the stream's hash slot.
        let dead = match hash_tag(&stream) {
            Some(_) => format!("{stream}:{group}:dead"),
            None if stream.contains('}') => {
                let allowed = "a name with `}` only after a hash tag, such as `{eu}:orders`";
                return Err(ConfigError::new("stream", format!("{stream:?}"), allowed));
            }
            None => format!("{{{stream}}}:{group}:dead"),
        };
        let start = match start {
            Start::Oldest => "0".to_owned(),
            Start::Next => "$".to_owned(),
            Start::After(id) if Id::parse(&id).is_some() => id,
            Start::After(id) => {
                let id: String = id.chars().take(100).collect();
                let allowed = "an id such as `1766304000000-0`";
                return Err(ConfigError::new("start", format!("{id:?}"), allowed));
            }
        };
        settings.backoff.validate()?;
        check_time("lease", settings.lease, Duration::from_secs(1), "1 s to 1 h")?;
        check_time("poll_interval", settings.poll, Duration::from_millis(1), "1 ms to 1 h")?;
        at_least_one("max_attempts", settings.max_attempts.into())?;
        at_least_one("max_retrying", settings.max_retrying as u64)?;
        let max_dead = check_max_len("max_dead", max_dead)?;
        let rt = DynRuntime::new(rt);
        let consumer = format!("mtaio-{:016x}", rt.id_entropy());
        let (lease, max_attempts) = (settings.lease, settings.max_attempts);
        let name = group;
        let group = Group {
            rt,
            node,
            stream,
            name,
            consumer,
            dead,
            max_dead,
            deletes,
            max_attempts,
            lease,
        };
        Ok(Consumer::new(Shared::new(group, start, settings)))
    }
}

/// The part of a key in braces, which determines its hash slot.
fn hash_tag(key: &str) -> Option<&str> {
    let (_, rest) = key.split_once('{')?;
    let (tag, _) = rest.split_once('}')?;
    Some(tag).filter(|tag| !tag.is_empty())
}

pub(super) fn check_name(field: &'static str, name: &str) -> Result<(), ConfigError> {
    if (1..=MAX_NAME_LEN).contains(&name.len()) {
        return Ok(());
    }
    let name: String = name.chars().take(100).collect();
    Err(ConfigError::new(field, format!("{name:?}"), "1 to 512 bytes"))
}

fn check_time(
    field: &'static str,
    time: Duration,
    min: Duration,
    allowed: &'static str,
) -> Result<(), ConfigError> {
    if (min..=HOUR).contains(&time) {
        return Ok(());
    }
    Err(ConfigError::new(field, format!("{time:?}"), allowed))
}

/// Checks the maximum length of a stream. The server rejects numbers above `i64::MAX`, which no stream can reach.
pub(super) fn check_max_len(field: &'static str, value: u64) -> Result<u64, ConfigError> {
    at_least_one(field, value).map(|()| value.min(i64::MAX.unsigned_abs()))
}

fn at_least_one(field: &'static str, value: u64) -> Result<(), ConfigError> {
    if value == 0 { Err(ConfigError::new(field, "0", "1 or more")) } else { Ok(()) }
}

impl fmt::Debug for ConsumerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerBuilder")
            .field("stream", &self.stream)
            .field("group", &self.group)
            .field("start", &self.start)
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}
