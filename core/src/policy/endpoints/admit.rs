//! Admission: waits until an endpoint and its limits accept an attempt.

use std::pin::pin;

use mtaio_runtime::Runtime;

use super::choice::{Candidate, Choice};
use super::health::{Admission, InFlight};
use super::limits::Permits;
use super::list::Member;
use super::route::Route;
use crate::limit::AcquireError;
use crate::liveness::has_ended;
use crate::retryable::Retryable;
use crate::time::Deadline;

/// An attempt that an endpoint has accepted, and that is about to be sent.
pub(super) struct Admitted<'a, V> {
    pub(super) member: &'a Member<V>,
    pub(super) admission: Admission,
    pub(super) permits: Permits<'a>,
    pub(super) in_flight: InFlight<'a>,
}

/// Waits until an endpoint admits the attempt. Returns `None` if the choice is out of date and must be made again.
pub(super) async fn admit<'a, V>(
    route: &'a Route<V>,
    members: &'a [Member<V>],
) -> Result<Option<Admitted<'a, V>>, AcquireError> {
    let rt = &route.list.rt;
    let (candidates, is_forced) = match route.choose(members) {
        Choice::Available(candidates) => (candidates, false),
        Choice::Ejected(candidate) => (vec![candidate], true),
        Choice::Wait(_) if has_ended(rt) => return Err(AcquireError::RuntimeGone),
        Choice::Wait(until) => {
            rt.sleep_until(until).await;
            return Ok(None);
        }
        Choice::TooLate(until) => {
            return Err(AcquireError::Limited { retry_after: Some(until - rt.now()) });
        }
    };
    let (member, in_flight, permits) = acquire(route, members, &candidates).await?;
    // The endpoint may have been ejected or paused during the wait for its limits.
    let Some(admission) = member.health.admit(is_forced) else {
        route.count_try(&member.health, -1);
        return Ok(None);
    };
    Ok(Some(Admitted { member, admission, permits, in_flight }))
}

/// Acquires the limits of the first candidate that admits the attempt within `max_wait`. If none does, it goes through
/// them again without that bound.
async fn acquire<'a, V>(
    route: &'a Route<V>,
    members: &'a [Member<V>],
    candidates: &[Candidate],
) -> Result<(&'a Member<V>, InFlight<'a>, Permits<'a>), AcquireError> {
    let rt = &route.list.rt;
    let mut rejection = AcquireError::Limited { retry_after: None };
    for is_bounded in [true, false] {
        if is_bounded && candidates.len() == 1 {
            continue;
        }
        for (position, candidate) in candidates.iter().enumerate() {
            let member = &members[candidate.index];
            // Count the try before waiting, so that a retry goes elsewhere if the policy's timeout ends the wait.
            route.count_try(&member.health, 1);
            let in_flight = member.health.enter();
            let permits = pin!(member.health.limits.acquire(route.cost.as_ref(), route.is_stream));
            let permits = if is_bounded {
                let deadline = Deadline::after(rt, route.list.settings.max_wait);
                deadline.run(rt, permits).await.unwrap_or_else(|elapsed| Err(elapsed.into()))
            } else {
                permits.await
            };
            match permits {
                Ok(permits) => return Ok((member, in_flight, permits)),
                Err(_) if is_bounded => route.count_try(&member.health, -1),
                // Prefer an error that lets the call be retried.
                Err(error) if position == 0 || !rejection.is_retryable() => rejection = error,
                Err(_) => {}
            }
        }
    }
    Err(rejection)
}
