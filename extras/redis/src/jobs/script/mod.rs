//! The Lua scripts of the store, and how they are called.

use std::io::Write;
use std::time::Duration;

use mtaio_jobs::store::{Priority, QueueInfo};

use crate::protocol::script::Script;

/// All methods are in one script, so that the server loads it once. Each file may use what the earlier ones define.
///
/// After a change, update the hash: it is the SHA-1 of the whole text, including its comments.
/// `.ci/code/lua_scripts` reads the list below, so keep each part on its own line.
///
/// # Fast paths
///
/// Three functions handle *plain* jobs without parsing a row or building a table. They only run in
/// a queue of format 1, and leave any other job to the general function.
///
/// | fast path | instead of | conditions |
/// | --- | --- | --- |
/// | `push_plain` | `push_one` | no job of the call has options, the queue has room and no optional limit, and the id is neither in use nor remembered, even past its expiry |
/// | `start_plain` | `start` | the call hasn't read the job yet, and its row matches `PLAIN_READY`: no attempt, key, error or marks |
/// | `finish_plain` | `finish` | the call hasn't read the job yet, it has succeeded without a result, and its row matches `PLAIN_RUNNING`: the attempt's fencing token, and no key or marks |
///
/// They stay correct under these conditions:
///
/// - A new option of a push must count in `has_options`, in `jobs/push.rs`.
/// - Whatever else changes how a job starts or finishes must raise the format, or give the job a
///   row that the patterns don't match, as a mark does.
/// - They bypass `move` and `row`, so a change to either must be repeated in them.
///
/// `tests/simulated/jobs/plain.rs` compares what they store with what the general functions do.
pub(super) const JOBS: Script = Script::new(
    concat!(
        include_str!("base.lua"),
        // Within a function, closures find the locals of `base.lua` without a search. That saves a third of a short call.
        // Lua allows it to use 60 of them.
        "return (function()\n",
        include_str!("names.lua"),
        include_str!("members.lua"),
        include_str!("outcomes.lua"),
        include_str!("marks.lua"),
        include_str!("rows.lua"),
        include_str!("groups.lua"),
        include_str!("lifecycle.lua"),
        include_str!("counts.lua"),
        // Every call pays for each function that it defines.
        "if method == 'push' then\n",
        include_str!("push.lua"),
        "elseif method == 'take' or method == 'update' then\n",
        include_str!("attempts.lua"),
        "else\n",
        include_str!("control.lua"),
        include_str!("lookup.lua"),
        include_str!("list.lua"),
        "end\n",
        include_str!("main.lua"),
        "end)()\n",
    ),
    "0cfc59413c7c6a6297d61aa14bdc8f34bc59cfa5",
);

/// Checks any number of queues for changes.
pub(super) const PROBE: Script =
    Script::new(include_str!("probe.lua"), "cc5da24ea18f343830c2eeae5c1fc90e92e92c2b");

/// The newest storage format that this release can read.
pub(super) const FORMAT: u32 = 2;

/// The suffixes of a queue's keys, in the order in which the script names them. The last one is the channel for wakeups.
pub(super) const KEYS: [&str; 18] = [
    "",
    ":jobs",
    ":payloads",
    ":lines",
    ":ready",
    ":delayed",
    ":running",
    ":dead",
    ":ended",
    ":succeeded",
    ":cancelled",
    ":results",
    ":details",
    ":index",
    ":groups",
    ":busiest",
    ":blocked",
    ":wakeups",
];

/// The maximum number of jobs, outcomes or ids per call. A call blocks the server while it runs.
pub(super) const MAX_BATCH: usize = 100;
/// The maximum total size, in bytes, of the payloads in a reply with several jobs. A reply
/// that misses the node's timeout costs each of its jobs an attempt.
pub(super) const MAX_REPLY_BYTES: u64 = 1 << 20;
/// The byte limit of a call with several jobs or updates.
pub(super) const MAX_CALL_BYTES: usize = 1 << 20;

/// The argument for a filter that matches every state, group or delay reason.
pub(super) const ANY: &str = "";
/// The argument for a queue that has no optional limit.
const NO_LIMITS: &str = "";

/// Encodes a boolean argument.
pub(super) const fn flag(is_set: bool) -> &'static str {
    if is_set { "1" } else { "0" }
}

/// The arguments of a call.
pub(super) struct Call {
    bytes: Vec<u8>,
    /// Where each argument ends.
    ends: Vec<usize>,
}

impl Call {
    /// Starts with the method and the settings of the queue.
    pub(super) fn new(method: &str, info: &QueueInfo) -> Self {
        let limits = info.group_limits();
        let mut call = Self { bytes: Vec::with_capacity(256), ends: Vec::with_capacity(32) };
        call.bytes(method).duration(info.lease()).number(info.max_jobs()).number(info.max_dead());
        call.number(info.max_remembered()).number(info.max_result_bytes());
        call.duration(limits.max_priority_wait);
        let optional = [
            limits.max_running,
            limits.max_running_per_group,
            limits.max_jobs_per_group,
            limits.max_dead_per_group,
            limits.rate_per_group.map(|rate| micros(rate.interval)),
            limits.rate_per_group.map(|rate| rate.burst.into()),
        ];
        if optional.iter().all(Option::is_none) {
            call.bytes(NO_LIMITS);
        } else {
            call.optional_numbers(&optional);
        }
        call
    }

    pub(super) fn bytes(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        self.bytes.extend_from_slice(bytes.as_ref());
        self.ends.push(self.bytes.len());
        self
    }

    pub(super) fn all(&mut self, texts: &[String]) -> &mut Self {
        texts.iter().fold(self, Self::bytes)
    }

    pub(super) fn number(&mut self, number: u64) -> &mut Self {
        // Writing to a vector can't fail.
        let _written = write!(self.bytes, "{number}");
        self.ends.push(self.bytes.len());
        self
    }

    pub(super) fn count(&mut self, count: usize) -> &mut Self {
        self.number(count as u64)
    }

    pub(super) fn duration(&mut self, duration: Duration) -> &mut Self {
        self.number(micros(duration))
    }

    pub(super) fn flag(&mut self, is_set: bool) -> &mut Self {
        self.bytes(flag(is_set))
    }

    pub(super) fn priority(&mut self, priority: Priority) -> &mut Self {
        self.bytes(match priority {
            Priority::High => "1",
            Priority::Normal => "2",
            Priority::Low => "3",
        })
    }

    /// Adds the overdue quota of each priority, from high to low.
    pub(super) fn quotas(&mut self, info: &QueueInfo) -> &mut Self {
        let quotas = [Priority::High, Priority::Normal, Priority::Low];
        self.optional_numbers(&quotas.map(|priority| info.overdue_quota(priority)))
    }

    /// Adds one argument with numbers that are separated by spaces, and empty if they are `None`.
    fn optional_numbers(&mut self, numbers: &[Option<u64>]) -> &mut Self {
        let texts = numbers.iter().map(|number| number.map(|n| n.to_string()).unwrap_or_default());
        self.bytes(texts.collect::<Vec<_>>().join(" "))
    }

    pub(super) fn arguments(&self) -> Vec<&[u8]> {
        let starts = [0].into_iter().chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, end)| &self.bytes[start..*end]).collect()
    }
}

/// Whether calls for these queues [start](Call::new) with the same settings. Those that only one method needs, such as
/// [`QueueInfo::compensates`], are its own arguments.
pub(super) fn has_same_settings(one: &QueueInfo, other: &QueueInfo) -> bool {
    let settings = |info: &QueueInfo| {
        let limits = [info.max_jobs(), info.max_dead(), info.max_remembered()];
        (info.lease(), limits, info.max_result_bytes(), *info.group_limits())
    };
    settings(one) == settings(other)
}

/// Splits `items` into batches of at most [`MAX_BATCH`] items and [`MAX_CALL_BYTES`]. A larger item is a batch of its own.
pub(super) fn batches<T>(mut items: &[T], size: impl Fn(&T) -> usize) -> Vec<&[T]> {
    let mut batches = Vec::new();
    while !items.is_empty() {
        let mut bytes = 0;
        let fitting = items.iter().take(MAX_BATCH).take_while(|item| {
            bytes += size(item);
            bytes <= MAX_CALL_BYTES
        });
        let (batch, rest) = items.split_at(fitting.count().max(1));
        batches.push(batch);
        items = rest;
    }
    batches
}

/// Converts a duration to microseconds, capped at 100 years so that times stay below 2^53, the limit of the server's
/// exact integers.
pub(super) fn micros(time: Duration) -> u64 {
    const MAX: Duration = Duration::from_hours(100 * 365 * 24);
    time.min(MAX).as_micros() as u64
}

#[cfg(test)]
mod tests {
    /// With an outdated hash, every call would send the whole text.
    #[test]
    fn the_hashes_are_current() {
        for script in [super::JOBS, super::PROBE] {
            assert_ne!(script.sha1(), "0".repeat(40));
        }
    }
}
