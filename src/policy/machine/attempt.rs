//! The stages inside a retry that span all legs of an attempt: limiters and the hedge.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use super::call::{Call, Polled, Sleep};
use super::leg::Leg;
use crate::policy::attempt::Attempt;
use crate::policy::error::PolicyError;
use crate::policy::hedge::{Hedge, Race};
use crate::policy::limits::Permits;
use crate::policy::order::Kind;
use crate::policy::progress::Reports;

/// The legs of the current attempt.
pub(super) struct Legs<'a> {
    pub(super) first: Leg<'a>,
    hedging: Option<Hedging<'a>>,
}

struct Hedging<'a> {
    race: Race<Sleep>,
    is_first_running: bool,
    /// The legs after the first. Each is `None` once it has ended.
    others: Vec<Option<(Leg<'a>, Permits<'a>)>>,
}

impl<'a> Legs<'a> {
    #[inline]
    pub(super) const fn new() -> Self {
        Self { first: Leg::new(0), hedging: None }
    }

    /// Polls the attempt. The first leg adds its permits to `permits`.
    #[inline(always)]
    pub(super) fn poll<E>(
        &mut self,
        cx: &mut Context<'_>,
        call: &mut Call<'a, '_, E>,
        permits: &mut Permits<'a>,
        attempt: Attempt,
    ) -> Polled<E> {
        let place = call.policy.limits.occupied(Kind::Hedge);
        let before = Reports::now();
        let polled = match (call.poll_admit(cx, permits, place), &call.stages.hedge) {
            (None, None) => self.first.poll(cx, call, permits, attempt),
            (None, Some(hedge)) => self.poll_hedge(cx, call, permits, attempt, hedge),
            (Some(polled), _) => polled,
        };
        place.inspect(|place| permits.after_poll(place, before, &polled));
        polled
    }

    pub(super) fn cancel<E>(&mut self, call: &mut Call<'a, '_, E>, permits: &mut Permits<'a>) {
        self.cancel_legs(call, permits);
        permits.cancel(call.policy.limits.outside(Kind::Hedge));
    }

    /// Whether a leg other than the first is waiting for a limiter.
    #[inline]
    pub(super) fn is_extra_queued(&self) -> bool {
        self.hedging.as_ref().is_some_and(|hedging| {
            hedging.others.iter().flatten().any(|(_, permits)| permits.is_waiting())
        })
    }

    #[inline(never)]
    fn poll_hedge<E>(
        &mut self,
        cx: &mut Context<'_>,
        call: &mut Call<'a, '_, E>,
        permits: &mut Permits<'a>,
        attempt: Attempt,
        hedge: &Hedge,
    ) -> Polled<E> {
        let Self { first, hedging } = self;
        let policy = call.policy;
        let Hedging { race, is_first_running, others } = hedging.get_or_insert_with(|| {
            let race = Race::new(hedge, attempt.is_alone());
            Hedging { race, is_first_running: true, others: Vec::new() }
        });

        let log = Some(&policy.warning.policy);
        let result =
            ready!(Pin::new(&mut *race).poll(cx, &policy.rt, hedge, log, |cx, index, _| {
                if index > others.len() {
                    let permits = Permits::starting_at(policy.limits.outside(Kind::Breaker));
                    others.push(Some((Leg::new(index), permits)));
                }
                let (leg, permits) = match index.checked_sub(1).map(|other| &mut others[other]) {
                    None if *is_first_running => (&mut *first, &mut *permits),
                    Some(Some((leg, permits))) => (leg, permits),
                    None | Some(None) => return Poll::Pending,
                };

                // An extra leg gets only what is left of the deadline, so missing that is no failure.
                let has_own_deadline = attempt.has_own_deadline() && index == 0;
                let result = ready!(leg.poll(
                    cx,
                    call,
                    permits,
                    attempt.with_own_deadline(has_own_deadline)
                ));
                match index.checked_sub(1) {
                    None => *is_first_running = false,
                    Some(other) => others[other] = None,
                }
                Poll::Ready(result)
            }));

        let is_made = race.is_made();
        first.cancel_loser(call, permits);
        self.cancel_legs(call, permits);
        Poll::Ready(result.map_err(|error| match *error {
            // The last leg timed out in a queue, but another one did reach the service.
            PolicyError::Elapsed(elapsed) if is_made => Box::new(elapsed.in_queue(false).into()),
            _ => error,
        }))
    }

    /// Cancels the extra legs first, so that one that is queued doesn't get the first one's permit.
    fn cancel_legs<E>(&mut self, call: &mut Call<'a, '_, E>, permits: &mut Permits<'a>) {
        let others = self.hedging.take().into_iter().flat_map(|hedging| hedging.others);
        for (mut leg, mut permits) in others.flatten() {
            leg.cancel_loser(call, &mut permits);
        }
        self.first.cancel(call, permits);
    }
}
