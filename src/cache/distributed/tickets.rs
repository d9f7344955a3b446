//! Tracks which removals are unfinished, so that `replayed` can wait for the earlier ones.
//!
//! A removal holds a [`Ticket`] while it is in flight or buffered for any node. All removals
//! between two calls of `replayed` form a cohort and share one ticket, so a cohort is finished when
//! the last clone of its ticket is dropped.

use std::mem;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use mtaio_runtime::Instant;

use super::error::ReplayError;
use crate::sync::lock;

/// Hands out the tickets of one cache.
#[derive(Default)]
pub(super) struct Tickets(Mutex<State>);

#[derive(Default)]
struct State {
    current: Ticket,
    /// The earlier cohorts that were unfinished at the last cutoff.
    closed: Vec<ClosedCohort>,
    /// Of all discarded removals, the one that was missed last, and when.
    last_loss: Option<(Instant, ReplayError)>,
}

/// Keeps a cohort of removals unfinished.
#[derive(Clone, Default)]
pub(super) struct Ticket(Arc<Cohort>);

#[derive(Default)]
struct Cohort {
    number: u64,
    loss: Loss,
}

/// The latest discard in a cohort, and the number of the cohort that was current then.
type Loss = Arc<Mutex<Option<(u64, ReplayError)>>>;

#[derive(Clone)]
struct ClosedCohort {
    tickets: Weak<Cohort>,
    loss: Loss,
}

/// The removals that began before a call of `replayed`.
pub(super) struct Cutoff {
    cohorts: Vec<ClosedCohort>,
    /// The number of the cohort that the call has started.
    next: u64,
    /// A discard that preceded the call.
    earlier_loss: Option<ReplayError>,
}

impl Tickets {
    /// Returns the ticket for a removal that begins now.
    pub(super) fn issue(&self) -> Ticket {
        lock(&self.0).current.clone()
    }

    /// Records that a removal with this ticket will never reach the node that has `missed` it.
    pub(super) fn record_loss(&self, ticket: &Ticket, missed: Instant, error: ReplayError) {
        let mut state = lock(&self.0);
        *lock(&ticket.0.loss) = Some((state.current.0.number, error.clone()));
        if state.last_loss.as_ref().is_none_or(|(last, _)| *last <= missed) {
            state.last_loss = Some((missed, error));
        }
    }

    /// Starts a new cohort. An earlier discard counts if it was missed less than `max_age` ago.
    pub(super) fn cut_off(&self, now: Instant, max_age: Duration) -> Cutoff {
        let mut state = lock(&self.0);
        let next = state.current.0.number + 1;
        let ticket = Ticket(Arc::new(Cohort { number: next, loss: Loss::default() }));
        let Ticket(last) = mem::replace(&mut state.current, ticket);
        let loss = Arc::clone(&last.loss);
        state.closed.push(ClosedCohort { tickets: Arc::downgrade(&last), loss });
        drop(last);
        state.closed.retain(|cohort| !cohort.is_finished());

        let loss = state.last_loss.as_ref();
        let loss = loss.filter(|(at, _)| now.saturating_duration_since(*at) < max_age);
        let earlier_loss = loss.map(|(_, error)| error.clone());
        Cutoff { cohorts: state.closed.clone(), next, earlier_loss }
    }
}

impl Ticket {
    /// Returns the ticket for a write that stands in for the holders of all of these.
    pub(super) fn earliest<'a>(tickets: impl IntoIterator<Item = &'a Self>) -> Option<Self> {
        tickets.into_iter().min_by_key(|ticket| ticket.0.number).cloned()
    }
}

impl ClosedCohort {
    fn is_finished(&self) -> bool {
        self.tickets.strong_count() == 0
    }
}

impl Cutoff {
    pub(super) fn is_finished(&self) -> bool {
        self.cohorts.iter().all(ClosedCohort::is_finished)
    }

    pub(super) fn into_result(self) -> Result<(), ReplayError> {
        // A cohort can span the life of the process, so only its discards since the call count.
        let mut losses = self.cohorts.iter().filter_map(|cohort| lock(&cohort.loss).clone());
        let loss = losses.find_map(|(current, error)| (current >= self.next).then_some(error));
        loss.or(self.earlier_loss).map_or(Ok(()), Err)
    }
}
