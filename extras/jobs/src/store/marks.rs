//! The last part of an [`Entry`](super::entry::Entry). Any change here is a format change.
//!
//! Older releases preserve these bytes without knowing them, so after a rollback they may be stale. Values that describe
//! the job's current state are therefore stored with a copy of that state, and ignored if it has changed.

use super::fields::{Fields, put_number, put_numbers};
use super::{DelayReason, StoreError};

/// The first byte of the marks.
const TAG: u8 = b'M';

/// The bits of the flags.
const COMPENSATES: u64 = 1;
const IS_COMPENSATING: u64 = 2;
const IS_DISPLACED: u64 = 4;
const IS_WOKEN: u64 = 8;
const HAS_FAILED: u64 = 16;
const WAS_POSTPONED: u64 = 32;

/// A reason is stored as its index plus 1.
const REASONS: [DelayReason; 3] =
    [DelayReason::AwaitingRetry, DelayReason::Snoozed, DelayReason::Sleeping];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Marks {
    /// The inherited [anchor](super::Replace), in milliseconds since 1970, or 0.
    pub(super) anchor: u64,
    /// The job runs again if it is cancelled while it has steps.
    pub(super) compensates: bool,
    pub(super) is_compensating: bool,
    pub(super) successor: SuccessorMarks,
    pub(super) history: Vec<u8>,
    pub(super) current: Current,
}

/// The marks that are lost if an older release moves the job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Current {
    /// Why the last outcome has delayed the job.
    pub(super) delay_reason: Option<DelayReason>,
    pub(super) was_postponed: Option<bool>,
    pub(super) is_displaced: bool,
    pub(super) is_woken: bool,
    /// When the job died, in milliseconds since 1970, or 0.
    pub(super) died: u64,
    /// The fencing token of the attempt during which the job was removed, or 0.
    pub(super) removed_fence: u64,
}

/// What the row of a job's successor has no room for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SuccessorMarks {
    /// The exact push time of the successor that these marks belong to.
    pub(super) pushed: u64,
    /// Its due time. An older release passes the push time on to a replacement, which may not be due.
    pub(super) due: u64,
    /// Its inherited anchor, or 0.
    pub(super) anchor: u64,
    /// Its position in the predecessor's per-key queue, or 0.
    pub(super) order: u64,
    /// When it gets that position, in milliseconds since 1970. 0 if it has one, or never gets one.
    pub(super) joins_at: u64,
}

impl Marks {
    /// Appends the marks, unless there are none. `place` is the job's encoded state.
    pub(super) fn encode(&self, bytes: &mut Vec<u8>, place: [u64; 3]) {
        if *self == Self::default() {
            return;
        }
        let Self { current, successor, .. } = self;
        let flags = u64::from(self.compensates) * COMPENSATES
            + u64::from(self.is_compensating) * IS_COMPENSATING
            + u64::from(current.is_displaced) * IS_DISPLACED
            + u64::from(current.is_woken) * IS_WOKEN
            + u64::from(current.was_postponed == Some(false)) * HAS_FAILED
            + u64::from(current.was_postponed == Some(true)) * WAS_POSTPONED;
        let reason = REASONS.iter().position(|reason| Some(*reason) == current.delay_reason);
        let reason = reason.map_or(0, |index| index as u64 + 1);
        bytes.push(TAG);
        put_numbers(bytes, &place);
        put_numbers(bytes, &[flags, reason, current.died, current.removed_fence, self.anchor]);
        put_numbers(bytes, &[successor.pushed, successor.due, successor.anchor]);
        put_numbers(bytes, &[successor.order, successor.joins_at]);
        put_number(bytes, self.history.len() as u64);
        bytes.extend(&self.history);
    }

    /// Reads the marks if they come next.
    pub(super) fn decode(fields: &mut Fields<'_>, place: [u64; 3]) -> Result<Self, StoreError> {
        let Some(rest) = fields.0.strip_prefix(&[TAG]) else { return Ok(Self::default()) };
        fields.0 = rest;
        let is_current = fields.numbers()? == place;
        let [flags, reason, died, removed_fence, anchor] = fields.numbers()?;
        let [pushed, due, successor_anchor, order, joins_at, history] = fields.numbers()?;
        let has = |flag| flags & flag != 0;
        let reason = usize::try_from(reason).ok().and_then(|reason| reason.checked_sub(1));
        let current = Current {
            delay_reason: reason.and_then(|index| REASONS.get(index)).copied(),
            was_postponed: has(HAS_FAILED | WAS_POSTPONED).then(|| has(WAS_POSTPONED)),
            is_displaced: has(IS_DISPLACED),
            is_woken: has(IS_WOKEN),
            died,
            removed_fence,
        };
        Ok(Self {
            anchor,
            compensates: has(COMPENSATES),
            is_compensating: has(IS_COMPENSATING),
            successor: SuccessorMarks { pushed, due, anchor: successor_anchor, order, joins_at },
            history: fields.bytes(history)?.to_vec(),
            current: if is_current { current } else { Current::default() },
        })
    }
}
