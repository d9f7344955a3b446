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
    /// The latest discard in any cohort.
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

/// The first discard in a cohort.
type Loss = Arc<Mutex<Option<ReplayError>>>;

#[derive(Clone)]
struct ClosedCohort {
    tickets: Weak<Cohort>,
    loss: Loss,
}

/// The removals that began before a call of `replayed`.
pub(super) struct Cutoff {
    cohorts: Vec<ClosedCohort>,
    /// A discard that preceded the call.
    earlier_loss: Option<ReplayError>,
}

impl Tickets {
    /// Returns the ticket for a removal that begins now.
    pub(super) fn issue(&self) -> Ticket {
        lock(&self.0).current.clone()
    }

    /// Records that a removal with this ticket will never reach a node.
    pub(super) fn record_loss(&self, ticket: &Ticket, now: Instant, error: ReplayError) {
        lock(&ticket.0.loss).get_or_insert_with(|| error.clone());
        lock(&self.0).last_loss = Some((now, error));
    }

    /// Starts a new cohort. An earlier discard counts if it is less than `max_age` old.
    pub(super) fn cut_off(&self, now: Instant, max_age: Duration) -> Cutoff {
        let mut state = lock(&self.0);
        let next = Cohort { number: state.current.0.number + 1, loss: Loss::default() };
        let Ticket(last) = mem::replace(&mut state.current, Ticket(Arc::new(next)));
        let loss = Arc::clone(&last.loss);
        state.closed.push(ClosedCohort { tickets: Arc::downgrade(&last), loss });
        drop(last);
        state.closed.retain(|cohort| !cohort.is_finished());

        let loss = state.last_loss.as_ref();
        let loss = loss.filter(|(at, _)| now.saturating_duration_since(*at) < max_age);
        Cutoff { cohorts: state.closed.clone(), earlier_loss: loss.map(|(_, error)| error.clone()) }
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
        let loss = self.cohorts.iter().find_map(|cohort| lock(&cohort.loss).clone());
        loss.or(self.earlier_loss).map_or(Ok(()), Err)
    }
}
