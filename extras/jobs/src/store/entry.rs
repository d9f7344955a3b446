//! The rows that describe a job. Any change here is a format change: see
//! `docs/internals/formats.md`.

use super::fields::{Fields, put_numbers, put_text, rank, unknown};
use super::marks::Marks;
use super::{DelayReason, Priority, StoreError};

/// The metadata of a job. Its payload, attributes, steps, result and successor have rows of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) place: Place,
    /// The push's sequence number, which also identifies the payload.
    pub(super) number: u64,
    /// The position in its per-key queue, or 0 if it has not joined yet.
    pub(super) order: u64,
    pub(super) attempts: u32,
    /// The fencing token of the attempt that may still report an outcome, or 0. See [`Entry::holder`].
    pub(super) fence: u64,
    pub(super) pushed: PushTime,
    /// For how many milliseconds its id is remembered.
    pub(super) remember: u64,
    pub(super) key: Option<String>,
    pub(super) error: Option<String>,
    pub(super) group: Option<String>,
    pub(super) priority: Priority,
    /// When the running attempt started, in milliseconds since 1970.
    pub(super) started: u64,
    pub(super) progress: Option<u32>,
    /// How many steps are stored.
    pub(super) steps: u64,
    pub(super) outcome: Outcome,
    /// The job was cancelled, and is running or compensates.
    pub(super) is_cancelling: bool,
    pub(super) has_attributes: bool,
    pub(super) has_successor: bool,
    pub(super) marks: Marks,
    /// Fields written by a newer release, preserved as is.
    pub(super) more: Vec<u8>,
}

/// A job's state. The fields locate the job's row in the index for that state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Place {
    /// The job has no rows: it is about to be pushed, or was deleted.
    #[default]
    Absent,
    /// The job can be taken. Within its group and priority, the lowest turn is next.
    Ready { turn: u64 },
    /// It waits for an earlier job with the same key.
    InLine,
    /// Due at this time, in milliseconds since 1970.
    Delayed { due: u64 },
    /// The job was taken. Its lease expires at `lease` on the runtime's monotonic clock, in session `session`.
    Running { session: u64, lease: u64 },
    /// Failed permanently, or out of attempts.
    Dead { number: u64 },
    /// It has an [`Outcome`]. The id is forgotten at this time, in milliseconds since 1970.
    Ended { forget: u64 },
}

impl Place {
    pub(super) const fn is_ready(self) -> bool {
        matches!(self, Self::Ready { .. })
    }

    pub(super) const fn is_running(self) -> bool {
        matches!(self, Self::Running { .. })
    }

    pub(super) const fn has_ended(self) -> bool {
        matches!(self, Self::Ended { .. })
    }

    /// Whether a job in this state has a payload and belongs to its group.
    pub(super) const fn is_live(self) -> bool {
        !matches!(self, Self::Absent | Self::Ended { .. })
    }

    const fn encode(self) -> [u64; 3] {
        match self {
            Self::Ready { turn } => [0, turn, 0],
            Self::InLine | Self::Absent => [1, 0, 0],
            Self::Delayed { due } => [2, due, 0],
            Self::Running { session, lease } => [3, session, lease],
            Self::Dead { number } => [4, number, 0],
            Self::Ended { forget } => [5, forget, 0],
        }
    }
}

/// When a job was pushed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PushTime {
    /// Milliseconds since 1970.
    pub(super) millis: u64,
    /// Further microseconds, chosen so that no two pushes to a queue have the same time.
    pub(super) micros: u64,
}

impl PushTime {
    /// The unique time, in microseconds since 1970.
    pub(super) const fn exact(self) -> u64 {
        self.millis.saturating_mul(1_000).saturating_add(self.micros)
    }
}

/// How a job has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It has not ended, or an older release has ended it.
    #[default]
    Unknown = 0,
    Cancelled = 1,
    /// It succeeded without a result.
    Succeeded = 2,
    ResultStored = 3,
    ResultEvicted = 4,
}

/// The bits of an entry's flags.
const IS_CANCELLING: u64 = 1;
const HAS_ATTRIBUTES: u64 = 2;
const HAS_SUCCESSOR: u64 = 4;

/// The attempt that a job belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holder {
    /// Every attempt so far has reported its outcome.
    Nobody,
    /// The attempt with this fencing token. If the job is not running, the lease has expired, but an outcome still counts
    /// until the job is taken again.
    Attempt(u64),
    /// The job was removed during the attempt with this fencing token (0 if an older release removed it). The job
    /// holds its key until the attempt ends or its lease expires.
    Removed(u64),
}

impl Entry {
    pub(super) fn holder(&self) -> Holder {
        match (self.fence, self.place) {
            (0, Place::Running { .. }) => Holder::Removed(self.marks.current.removed_fence),
            (0, _) => Holder::Nobody,
            (fence, _) => Holder::Attempt(fence),
        }
    }

    /// Marks a running job as removed.
    pub(super) fn mark_removed(&mut self) {
        self.marks.current.removed_fence = std::mem::take(&mut self.fence);
    }

    pub(super) fn is_removed(&self) -> bool {
        matches!(self.holder(), Holder::Removed(_))
    }

    /// Whether the job has started, as [`Replace`](super::Replace) defines it.
    pub(super) const fn has_started(&self) -> bool {
        self.place.is_running() || self.attempts > 0 || self.steps > 0 || self.has_successor
    }

    /// The [anchor](super::Replace), in milliseconds since 1970.
    pub(super) const fn anchor(&self) -> u64 {
        if self.marks.anchor > 0 { self.marks.anchor } else { self.pushed.millis }
    }

    /// Whether the job ends as cancelled, or starts to compensate, when its attempt ends without success.
    pub(super) const fn has_pending_cancellation(&self) -> bool {
        self.is_cancelling && !self.marks.is_compensating
    }

    /// Whether the job would compensate instead of ending as cancelled.
    pub(super) const fn can_compensate(&self) -> bool {
        self.marks.compensates && self.steps > 0
    }

    /// Why the job is delayed, if it is.
    pub(super) const fn delay_reason(&self) -> Option<DelayReason> {
        if self.order == 0 { Some(DelayReason::Scheduled) } else { self.marks.current.delay_reason }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        debug_assert_ne!(self.place, Place::Absent, "such a job has no row");
        let place = self.place.encode();
        let mut bytes = Vec::with_capacity(80);
        put_numbers(&mut bytes, &place);
        put_numbers(&mut bytes, &[self.number, self.order, self.attempts.into(), self.fence]);
        put_numbers(&mut bytes, &[self.pushed.millis, self.remember]);
        put_text(&mut bytes, self.key.as_deref());
        put_text(&mut bytes, self.error.as_deref());

        let flags = u64::from(self.is_cancelling) * IS_CANCELLING
            + u64::from(self.has_attributes) * HAS_ATTRIBUTES
            + u64::from(self.has_successor) * HAS_SUCCESSOR;
        let progress = self.progress.map_or(0, |progress| u64::from(progress) + 1);
        put_numbers(&mut bytes, &[self.pushed.micros, self.started, progress, self.steps]);
        put_numbers(&mut bytes, &[flags, self.outcome as u64, rank(self.priority) as u64]);
        put_text(&mut bytes, self.group.as_deref());
        self.marks.encode(&mut bytes, place);
        bytes.extend(&self.more);
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let mut fields = Fields(bytes);
        let place = match fields.numbers()? {
            [0, turn, _] => Place::Ready { turn },
            [1, ..] => Place::InLine,
            [2, due, _] => Place::Delayed { due },
            [3, session, lease] => Place::Running { session, lease },
            [4, number, _] => Place::Dead { number },
            [5, forget, _] => Place::Ended { forget },
            [state, ..] => return Err(unknown("state", state)),
        };
        let [number, order, attempts, fence, millis, remember] = fields.numbers()?;
        let mut entry = Self {
            place,
            number,
            order,
            attempts: u32::try_from(attempts).unwrap_or(u32::MAX),
            fence,
            pushed: PushTime { millis, micros: 0 },
            remember,
            key: fields.text()?.map(str::to_owned),
            error: fields.text()?.map(str::to_owned),
            ..Self::default()
        };
        // An entry of format 1 may end here.
        if !fields.0.is_empty() {
            entry.decode_extension(fields)?;
        }
        Ok(entry)
    }

    fn decode_extension(&mut self, mut fields: Fields<'_>) -> Result<(), StoreError> {
        let [micros, started, progress, steps, flags, outcome] = fields.numbers()?;
        self.pushed.micros = micros;
        self.started = started;
        self.progress = progress.checked_sub(1).and_then(|progress| progress.try_into().ok());
        self.steps = steps;
        self.is_cancelling = flags & IS_CANCELLING != 0;
        self.has_attributes = flags & HAS_ATTRIBUTES != 0;
        self.has_successor = flags & HAS_SUCCESSOR != 0;
        self.outcome = match outcome {
            0 => Outcome::Unknown,
            1 => Outcome::Cancelled,
            2 => Outcome::Succeeded,
            3 => Outcome::ResultStored,
            4 => Outcome::ResultEvicted,
            _ => return Err(unknown("outcome", outcome)),
        };
        self.priority = fields.priority()?;
        self.group = fields.text()?.map(str::to_owned);
        self.marks = Marks::decode(&mut fields, self.place.encode())?;
        self.more = fields.0.to_vec();
        Ok(())
    }
}

/// A job that has no entry yet. A successor is stored in this form.
pub(super) struct Draft<'a> {
    pub(super) pushed: PushTime,
    /// When it is due, in microseconds since 1970. 0 means immediately.
    pub(super) due: u64,
    /// For how many milliseconds its id is remembered.
    pub(super) remember: u64,
    pub(super) priority: Priority,
    pub(super) key: Option<&'a str>,
    pub(super) group: Option<&'a str>,
    pub(super) attributes: &'a [u8],
    pub(super) payload: &'a [u8],
}

impl<'a> Draft<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_numbers(&mut bytes, &[self.pushed.millis, self.pushed.micros, self.due, self.remember]);
        put_numbers(&mut bytes, &[self.attributes.len() as u64, rank(self.priority) as u64]);
        put_text(&mut bytes, self.key);
        put_text(&mut bytes, self.group);
        bytes.extend(self.attributes);
        bytes.extend(self.payload);
        bytes
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Result<Self, StoreError> {
        let mut fields = Fields(bytes);
        let [millis, micros, due, remember, attributes] = fields.numbers()?;
        Ok(Self {
            pushed: PushTime { millis, micros },
            due,
            remember,
            priority: fields.priority()?,
            key: fields.text()?,
            group: fields.text()?,
            attributes: fields.bytes(attributes)?,
            payload: fields.0,
        })
    }
}
