//! The permits of one call: how it acquires them, and what each limiter learns when it ends.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::TryFutureExt;
use mtaio_runtime::Ambient;
use smallvec::SmallVec;

use super::erased::{Exit, Permit, Wait};
use super::stage::{LimitStage, Limits, Place, Role};
use crate::limit::{AcquireError, LearnedRate, Outcome};
use crate::policy::cost::CallCost;
use crate::policy::error::PolicyError;
use crate::policy::holds::Handover;
use crate::policy::progress::{Progress, Queued, Reports};

/// The parts of a call that its limiters need.
pub(in crate::policy) struct Admission<'a, E> {
    pub(in crate::policy) limits: &'a Limits<E>,
    pub(in crate::policy) cost: Option<&'a CallCost>,
    pub(in crate::policy) handover: Option<&'a Handover>,
}

/// A stack with one permit for each limiter that the call has passed, the outermost first.
pub(in crate::policy) struct Permits<'a> {
    /// The wait for the next limiter.
    wait: Option<Wait<'a>>,
    held: SmallVec<Held<'a>, 4>,
    /// The number of limiters below this stack. A hedge's extra call starts above the outer ones.
    base: usize,
}

struct Held<'a> {
    permit: Permit<'a>,
    /// The progress of the stages inside this limiter.
    progress: Progress,
}

impl<'a> Permits<'a> {
    #[inline]
    pub(in crate::policy) const fn new() -> Self {
        Self { wait: None, held: SmallVec::new(), base: 0 }
    }

    /// Returns the stack of a call that starts at `place`.
    pub(in crate::policy) const fn starting_at<E>(place: &Place<E>) -> Self {
        Self { wait: None, held: SmallVec::new(), base: place.start }
    }

    pub(in crate::policy) const fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Returns whether the call has yet to pass a limiter of `place`.
    #[inline(always)]
    pub(in crate::policy) fn must_enter<E>(&self, place: &Place<E>) -> bool {
        self.count_in(place) < place.stages.len()
    }

    /// Acquires the limiters of `place` that the call hasn't passed yet, one after another.
    #[inline]
    pub(in crate::policy) fn poll_enter<E>(
        &mut self,
        cx: &mut Context<'_>,
        place: &'a Place<E>,
        admission: &Admission<'a, E>,
    ) -> Poll<Result<(), AcquireError>> {
        while let Some(stage) = place.stages.get(self.count_in(place)) {
            if self.wait.is_none() {
                self.wait = stage.enter(admission, |permit| self.held.push(Held::new(permit)));
            }
            if let Some(wait) = &mut self.wait {
                let admitted = ready!(wait.as_mut().poll(cx));
                self.wait = None;
                self.held.push(Held::new(admitted?));
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Waits for the adaptive rate, which comes after all limiters and has no permit.
    pub(in crate::policy) fn poll_pace(
        &mut self,
        cx: &mut Context<'_>,
        rate: &LearnedRate,
    ) -> Poll<Result<(), AcquireError>> {
        if self.wait.is_none() && rate.try_acquire() {
            return Poll::Ready(Ok(()));
        }

        let wait = self
            .wait
            .get_or_insert_with(|| Box::pin(Queued::new(rate.acquire()).map_ok(|()| Permit::None)));
        let admitted = ready!(wait.as_mut().poll(cx));
        self.wait = None;
        Poll::Ready(admitted.map(drop))
    }

    /// Records a poll of the stages inside `place` that began at `before`. If the call has ended,
    /// this releases its permits in that place.
    #[inline(never)]
    pub(in crate::policy) fn after_poll<E>(
        &mut self,
        place: &Place<E>,
        before: Reports,
        polled: &Poll<Result<(), Box<PolicyError<E>>>>,
    ) {
        let stages = &place.stages[..self.count_in(place).min(place.stages.len())];

        // The progress of a call that succeeds was recorded whenever it waited.
        if !matches!(polled, Poll::Ready(Ok(()))) {
            let held = self.held.iter_mut().skip(place.start - self.base).take(stages.len());
            held.for_each(|held| held.progress.update(before));
        }

        let Poll::Ready(result) = polled else { return };
        for stage in stages.iter().rev() {
            match (self.held.pop(), result) {
                (Some(held), Ok(())) => held.succeed(),
                (Some(held), Err(error)) => held.fail(stage, error),
                (None, _) => {}
            }
        }
        self.free_if_empty();
    }

    /// Leaves the limiters of `place` and all those inside it, because the call is dropped.
    pub(in crate::policy) fn cancel<E>(&mut self, place: &Place<E>) {
        self.wait = None;
        while self.count_in(place) > 0
            && let Some(held) = self.held.pop()
        {
            held.cancel();
        }
        self.free_if_empty();
    }

    /// An ended call's state is never dropped, so it must own no memory.
    #[inline]
    fn free_if_empty(&mut self) {
        if self.held.spilled() && self.held.is_empty() {
            self.held = SmallVec::new();
        }
    }

    /// The number of limiters that the call has passed in `place`, and inside it.
    #[inline]
    fn count_in<E>(&self, place: &Place<E>) -> usize {
        (self.base + self.held.len()).saturating_sub(place.start)
    }
}

impl<E> LimitStage<E> {
    /// Passes a permit to `hold` if there is capacity, and otherwise returns the wait for one.
    #[inline(always)]
    fn enter<'a>(
        &'a self,
        admission: &Admission<'a, E>,
        hold: impl FnOnce(Permit<'a>),
    ) -> Option<Wait<'a>> {
        match &self.role {
            Role::Admit { limiter, weight, .. } => {
                if let Some(handover) = admission.handover {
                    let counted = Arc::downgrade(&admission.limits.streams);
                    if let Some(wait) = limiter.as_dyn().admit_stream(*weight, handover, counted) {
                        return Some(wait);
                    }
                }
                let is_admitted = limiter.try_acquire(*weight, hold);
                (!is_admitted).then(|| limiter.as_dyn().admit(*weight))
            }
            Role::Cost(limiter) => {
                Some(limiter.reserve_cost(admission.cost.cloned().unwrap_or_default()))
            }
            Role::Pause { .. } => {
                hold(Permit::None);
                None
            }
        }
    }
}

impl<'a> Held<'a> {
    #[inline(always)]
    const fn new(permit: Permit<'a>) -> Self {
        Self { permit, progress: Progress::NONE }
    }

    #[inline(always)]
    fn succeed(self) {
        // An adaptive limiter would mistake the wait for an inner limiter for a slow service.
        let is_timed = !self.progress.has_waited;
        let outcome = if is_timed { Outcome::Success } else { Outcome::Ignore };
        match self.permit {
            Permit::Cost(reserved) => reserved.keep(),
            permit => permit.release(Exit::Success(outcome), is_timed),
        }
    }

    #[cold]
    fn fail<E>(mut self, stage: &LimitStage<E>, error: &PolicyError<E>) {
        let progress = self.progress;
        let exit = match &stage.role {
            Role::Admit { weight, .. } if !progress.is_made && error.is_refused() => {
                Exit::Refund(*weight)
            }
            Role::Admit { judge, .. } => Exit::Failure(outcome(error, progress, judge)),
            Role::Cost(_) | Role::Pause { .. } => Exit::Failure(Outcome::Ignore),
        };

        // A timeout cancels the attempt, which then pays its estimate.
        if let (Permit::Cost(reserved), None) = (&mut self.permit, error.elapsed()) {
            reserved.mark_failed();
        }
        if let Some(error) = error.failed() {
            stage.pause_if_requested(error);
        }
        self.leave(exit);
    }

    fn cancel(self) {
        self.leave(Exit::Cancelled);
    }

    fn leave(mut self, exit: Exit) {
        if let Permit::Cost(reserved) = &mut self.permit {
            reserved.progress = self.progress;
        }
        // Successes after an inner wait are ignored, so cut-offs must be too.
        release(self.progress, || self.permit.release(exit, !self.progress.has_waited));
    }
}

/// Tells an adaptive limiter whether an error is a sign of overload.
fn outcome<E>(
    error: &PolicyError<E>,
    progress: Progress,
    judge: impl Fn(&E) -> Outcome,
) -> Outcome {
    let is_timed = !progress.has_waited && !progress.is_excused;
    match error.last() {
        PolicyError::Failed(error) => judge(error),
        // Successes after an inner wait are ignored, so timeouts must be too, or the limit would
        // only ever fall. An inherited deadline or a stalled upload says nothing about the load.
        PolicyError::Elapsed(elapsed) if is_timed && !elapsed.is_inherited() => Outcome::Overload,
        _ => Outcome::Ignore,
    }
}

/// Hides the deadline while the permit of an excused attempt is released, because a limiter would
/// count it as cut off.
pub(in crate::policy) fn release(progress: Progress, release: impl FnOnce()) {
    if progress.is_excused {
        Ambient::current().without_deadline().enter(release);
    } else {
        release();
    }
}
