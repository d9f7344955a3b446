//! Decodes the script's replies.

use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use mtaio::cache::NodeError;
use mtaio_jobs::store::{
    Counts, DeadJob, DelayReason, Detail, GroupStatus, Hold, JobRecord, JobState, Priority,
    Started, StoreError, StoredStep,
};

use super::script::FORMAT;
use crate::eviction;

/// The script's names for the states of a job.
pub(super) const STATES: [(&str, JobState); 7] = [
    ("waiting", JobState::Waiting),
    ("delayed", JobState::Delayed),
    ("running", JobState::Running),
    ("dead", JobState::Dead),
    ("succeeded", JobState::Succeeded),
    ("cancelled", JobState::Cancelled),
    ("ended", JobState::Ended),
];

/// The script's names for the reasons for a delay.
pub(super) const REASONS: [(&str, DelayReason); 4] = [
    ("scheduled", DelayReason::Scheduled),
    ("retry", DelayReason::AwaitingRetry),
    ("snoozed", DelayReason::Snoozed),
    ("sleeping", DelayReason::Sleeping),
];

/// The marks of a job that callers get to see. `marks.lua` encodes them.
#[derive(Default)]
struct Marks {
    was_postponed: Option<bool>,
    is_compensating: bool,
    is_displaced: bool,
    is_woken: bool,
    has_history: bool,
}

impl Marks {
    fn parse<'a>(words: impl Iterator<Item = &'a str>) -> Self {
        let mut marks = Self::default();
        for word in words {
            match word {
                "error_kind=failed" => marks.was_postponed = Some(false),
                "error_kind=postponed" => marks.was_postponed = Some(true),
                "is_compensating" => marks.is_compensating = true,
                "is_displaced" => marks.is_displaced = true,
                "is_woken" => marks.is_woken = true,
                "has_history" => marks.has_history = true,
                _ => {}
            }
        }
        marks
    }
}

/// Reads the strings of a reply in order.
pub(super) struct Reply {
    strings: std::vec::IntoIter<Vec<u8>>,
    eviction: eviction::Status,
    /// The version of the queue after the call.
    pub(super) version: u64,
    /// Whether the call has given workers something to take.
    pub(super) wakes: bool,
    /// Whether a call of any instance was recently not allowed to publish a wakeup.
    pub(super) is_muted: bool,
}

impl Reply {
    /// Reads the fields with which every reply begins.
    pub(super) fn new(
        strings: Vec<Vec<u8>>,
        eviction: eviction::Status,
    ) -> Result<Self, StoreError> {
        let strings = strings.into_iter();
        let mut reply = Self { strings, eviction, version: 0, wakes: false, is_muted: false };
        reply.version = reply.number()?;
        reply.wakes = reply.flag()?;
        reply.is_muted = reply.flag()?;
        Ok(reply)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.strings.len() == 0
    }

    pub(super) fn bytes(&mut self) -> Result<Vec<u8>, StoreError> {
        self.strings
            .next()
            .ok_or_else(|| StoreError::damaged("the reply from Redis has too few fields"))
    }

    fn text(&mut self) -> Result<String, StoreError> {
        let text = String::from_utf8(self.bytes()?);
        text.map_err(|_| StoreError::damaged("the reply from Redis contains invalid UTF-8"))
    }

    pub(super) fn number(&mut self) -> Result<u64, StoreError> {
        self.maybe_number()?.ok_or_else(no_number)
    }

    fn maybe_number(&mut self) -> Result<Option<u64>, StoreError> {
        let text = self.text()?;
        if text.is_empty() {
            return Ok(None);
        }
        let number = text.parse();
        number
            .map(Some)
            .map_err(|_| StoreError::damaged("the reply from Redis contains an invalid number"))
    }

    pub(super) fn maybe_duration(&mut self) -> Result<Option<Duration>, StoreError> {
        Ok(self.maybe_number()?.map(Duration::from_micros))
    }

    fn duration(&mut self) -> Result<Duration, StoreError> {
        self.number().map(Duration::from_micros)
    }

    fn small_number(&mut self) -> Result<u32, StoreError> {
        Ok(u32::try_from(self.number()?).unwrap_or(u32::MAX))
    }

    pub(super) fn count(&mut self) -> Result<usize, StoreError> {
        Ok(usize::try_from(self.number()?).unwrap_or(usize::MAX))
    }

    /// Reads an optional key or group.
    fn name(&mut self) -> Result<Option<String>, StoreError> {
        Ok(Some(self.text()?).filter(|name| !name.is_empty()))
    }

    /// Reads an optional error message. It is prefixed with an exclamation mark, because the message may be empty.
    fn error(&mut self) -> Result<Option<String>, StoreError> {
        Ok(self.text()?.strip_prefix('!').map(ToOwned::to_owned))
    }

    fn flag(&mut self) -> Result<bool, StoreError> {
        Ok(self.number()? == 1)
    }

    fn history(&mut self, marks: &Marks) -> Result<Vec<u8>, StoreError> {
        if marks.has_history { self.bytes() } else { Ok(Vec::new()) }
    }

    fn steps(&mut self) -> Result<Vec<StoredStep>, StoreError> {
        (0..self.number()?).map(|_| Ok(StoredStep::new(self.text()?, self.bytes()?))).collect()
    }

    pub(super) fn counts(&mut self) -> Result<Counts, StoreError> {
        let mut counts = Counts::default();
        counts.groups = self.number()?;
        counts.blocked_groups = self.number()?;
        counts.waiting = self.number()?;
        counts.running = self.number()?;
        counts.delayed = self.number()?;
        counts.dead = self.number()?;
        counts.remembered = self.number()?;
        counts.delay = self.maybe_duration()?;
        counts.is_paused = self.flag()?;
        counts.may_be_evicted = self.eviction.may_be_evicted;
        counts.is_eviction_unknown = self.eviction.is_unknown;
        Ok(counts)
    }

    /// Whether a pushed job is new, and the state of the job that holds its id. Fails if the queue is full.
    pub(super) fn pushed(&mut self) -> Result<(bool, JobState), StoreError> {
        let text = self.text()?;
        if let Some(rest) = text.strip_prefix("FULL ") {
            return Err(full(rest).unwrap_or_else(|| StoreError::refused(text)));
        }
        Ok((text.starts_with('1'), state(text.get(1..).unwrap_or_default())))
    }

    pub(super) fn started(&mut self, now: u64) -> Result<Started, StoreError> {
        let (id, words) = (self.text()?, self.text()?);
        let mut words = words.split(' ');
        let (fence, pushed) = (parse(words.next())?, parse(words.next())?);
        // This is a score, which some servers write with an exponent.
        let ready = parse::<f64>(words.next())? as u64;
        let mut started = Started::new(fence, id, Vec::new());
        started.pushed_at = UNIX_EPOCH.checked_add(Duration::from_micros(pushed));
        started.age = Duration::from_micros(now.saturating_sub(pushed));
        started.waited = Some(Duration::from_micros(now.saturating_sub(ready)));
        let Some(was_interrupted) = words.next() else {
            // The first attempt of a plain job has the defaults for everything else.
            started.payload = self.bytes()?;
            return Ok(started);
        };
        started.was_interrupted = was_interrupted == "1";
        started.attempt = u32::try_from(parse::<u64>(words.next())?).unwrap_or(u32::MAX);
        started.priority = priority(parse(words.next())?);
        let marks = Marks::parse(words);
        started.was_postponed = marks.was_postponed;
        started.is_cancelled = marks.is_compensating;
        started.is_displaced = marks.is_displaced;
        started.is_woken = marks.is_woken;
        started.key = self.name()?;
        started.group = self.name()?;
        started.last_error = self.error()?;
        started.history = self.history(&marks)?;
        started.payload = self.bytes()?;
        started.attributes = self.bytes()?;
        started.steps = self.steps()?;
        Ok(started)
    }

    pub(super) fn hold(&mut self) -> Result<Hold, StoreError> {
        Ok(match &*self.bytes()? {
            b"held" => Hold::Held,
            b"cancelled" => Hold::Cancelled,
            _ => Hold::Lost,
        })
    }

    pub(super) fn overruled(&mut self) -> Result<Vec<(u64, Hold)>, StoreError> {
        (0..self.number()?).map(|_| Ok((self.number()?, self.hold()?))).collect()
    }

    pub(super) fn record(&mut self, detail: Detail) -> Result<JobRecord, StoreError> {
        let mut record = JobRecord::new(self.text()?, state(&self.text()?));
        match &*self.bytes()? {
            b"job" => self.job_fields(&mut record, detail)?,
            b"result" => record.result = Some(self.bytes()?),
            b"evicted" => record.is_result_evicted = true,
            _ => {}
        }
        Ok(record)
    }

    fn job_fields(&mut self, record: &mut JobRecord, detail: Detail) -> Result<(), StoreError> {
        record.key = self.name()?;
        record.group = self.name()?;
        record.priority = priority(self.number()?);
        record.attempts = self.small_number()?;
        record.age = self.maybe_duration()?;
        record.due_in = self.maybe_duration()?;
        record.running_for = self.maybe_duration()?;
        record.progress = self.maybe_number()?.and_then(|progress| progress.try_into().ok());
        record.last_error = self.error()?;
        record.is_cancelling = self.flag()?;
        record.has_successor = self.flag()?;
        record.delay_reason = delay_reason(&self.text()?);
        record.dead_for = self.maybe_duration()?;
        let marks = Marks::parse(self.text()?.split(' '));
        record.is_displaced = marks.is_displaced;
        if detail == Detail::Full {
            record.history = self.history(&marks)?;
            record.payload = Some(self.bytes()?);
            record.attributes = self.bytes()?;
            record.steps = self.steps()?;
        }
        Ok(())
    }

    pub(super) fn group(&mut self) -> Result<GroupStatus, StoreError> {
        let mut group = GroupStatus::default();
        group.name = self.text()?;
        group.waiting = self.number()?;
        group.running = self.number()?;
        group.delayed = self.number()?;
        group.dead = self.number()?;
        group.is_paused = self.flag()?;
        group.blocked_for = self.maybe_duration()?;
        Ok(group)
    }

    pub(super) fn dead_job(&mut self) -> Result<DeadJob, StoreError> {
        let (number, attempts) = (self.number()?, self.small_number()?);
        let mut job = DeadJob::new(number, self.text()?, Vec::new(), "");
        job.attempts = attempts;
        job.key = self.name()?;
        job.payload = self.bytes()?;
        job.age = self.duration()?;
        job.error = self.error()?.unwrap_or_default();
        Ok(job)
    }
}

fn parse<T: FromStr>(word: Option<&str>) -> Result<T, StoreError> {
    word.and_then(|word| word.parse().ok()).ok_or_else(no_number)
}

fn no_number() -> StoreError {
    StoreError::damaged("the reply from Redis is missing a number")
}

const fn priority(number: u64) -> Priority {
    match number {
        1 => Priority::High,
        3 => Priority::Low,
        _ => Priority::Normal,
    }
}

fn state(name: &str) -> JobState {
    STATES.iter().find(|(known, _)| *known == name).map_or(JobState::Unknown, |(_, state)| *state)
}

fn delay_reason(name: &str) -> Option<DelayReason> {
    REASONS.iter().find(|(known, _)| *known == name).map(|(_, reason)| *reason)
}

pub(super) fn invalid_cursor() -> StoreError {
    StoreError::refused("invalid `after`, expected the `next` of an earlier page of the same list")
}

pub(super) fn store_error(error: NodeError) -> StoreError {
    match error {
        NodeError::Refused { reason } => refusal(&reason),
        NodeError::Full { reason } => StoreError::NoSpace { reason },
        NodeError::TooLarge { .. } => StoreError::refused(error.to_string()),
        _ => StoreError::unavailable(error),
    }
}

/// Converts a script error, whose first word identifies its kind.
fn refusal(reason: &str) -> StoreError {
    // While a slot is migrating, the server mistakes a set that the script has just emptied for a migrated key.
    if reason.contains("attempted to access a non local key") {
        return StoreError::unavailable(reason);
    }
    let (code, rest) = reason.split_once(' ').unwrap_or((reason, ""));
    match code {
        "NEWER" => StoreError::Newer { found: rest.parse().unwrap_or(u32::MAX), supported: FORMAT },
        "DAMAGED" => StoreError::damaged(rest),
        "CURSOR" => invalid_cursor(),
        "EVICTS" => StoreError::refused(format!(
            "the server may evict jobs when its memory is full: set `maxmemory-policy` to `noeviction`, not `{rest}`"
        )),
        _ => StoreError::refused(reason),
    }
}

fn full(text: &str) -> Option<StoreError> {
    let mut words = text.splitn(3, ' ');
    let (found, limit) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    let name = words.next()?;
    let limits = ["jobs", "dead jobs", "jobs in the group", "dead jobs in the group"];
    let what = limits.into_iter().find(|what| *what == name)?;
    Some(StoreError::Full { what, found, limit })
}
