//! One attempt at a call, and whether others may accompany or follow it.

use crate::macros::debug_shows;

/// One attempt at a call. A policy, a retry or a hedge passes it to the function that it calls.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Attempt {
    number: u32,
    is_only: bool,
    is_alone: bool,
    /// Whether this is the call's first attempt, and its deadline is the policy's, not the caller's.
    has_own_deadline: bool,
}

impl Attempt {
    /// The first attempt of a call.
    pub const FIRST: Self =
        Self { number: 1, is_only: false, is_alone: false, has_own_deadline: false };

    /// The only attempt of a call that must not be retried.
    #[doc(hidden)]
    pub const ONLY: Self = Self { is_only: true, ..Self::ALONE };

    /// The first attempt of a call that may be retried after a failure, but not hedged.
    #[doc(hidden)]
    pub const ALONE: Self = Self { is_alone: true, ..Self::FIRST };

    /// Returns the number of the attempt, from 1.
    pub const fn number(self) -> u32 {
        self.number
    }

    /// Returns whether this is the first attempt.
    pub const fn is_first(self) -> bool {
        self.number == 1
    }

    /// Whether the call must not be retried.
    pub(super) const fn is_only(self) -> bool {
        self.is_only
    }

    /// Whether the call must not be hedged. That is also the case if it must not be retried.
    pub(super) const fn is_alone(self) -> bool {
        self.is_alone
    }

    pub(super) const fn has_own_deadline(self) -> bool {
        self.has_own_deadline
    }

    pub(super) const fn with_own_deadline(self, has_own_deadline: bool) -> Self {
        Self { has_own_deadline, ..self }
    }

    /// Returns this attempt, but as the only one.
    pub(super) const fn only(self) -> Self {
        Self { is_only: true, is_alone: true, ..self }
    }

    pub(super) const fn next(self) -> Self {
        Self { number: self.number.saturating_add(1), has_own_deadline: false, ..self }
    }

    /// The attempt as the called function and listeners see it.
    pub(super) const fn seen(self) -> Self {
        Self { number: self.number, ..Self::FIRST }
    }
}

debug_shows! { [] Attempt[] { number: number } }
