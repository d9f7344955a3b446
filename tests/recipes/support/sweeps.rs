//! Conditions that every recipe for a request has to meet.
//!
//! `call` makes one request for the given item, and must reach `service` if that item is new.

use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use mtaio::time::Deadline;
use mtaio_tokio::StrictTokio;
use tokio::time::sleep;

use super::callers::{hedged, impatient, leave, leave_at, with_deadline};
use super::{Fault, MINUTE, SECOND, Service};

/// Boxed, so that each sweep is compiled once.
type Call<'a> = dyn Fn(u32) -> LocalBoxFuture<'a, Result<(), ()>> + 'a;

/// Asserts that callers who leave, hedge or carry a short deadline don't harm later ones.
/// After a hang, all callers must be served again within `recovery`.
pub(crate) async fn assert_survives_callers<T, E>(
    service: Service,
    recovery: Duration,
    call: impl AsyncFn(u32) -> Result<T, E>,
) {
    let call = |item| call(item).map(|result| result.map(drop).map_err(drop)).boxed_local();
    during_hangs(service, recovery, &call).await;
    while_healthy(service, &call).await;
}

/// Asserts that five items that always fail, in every tenth request, affect no other item.
pub(crate) async fn assert_survives_bad_items<T, E>(
    service: Service,
    call: impl AsyncFn(u32) -> Result<T, E>,
) {
    service.poison(Fault::Fail, 1_000..1_005);
    let item = |number| if number % 10 == 9 { 1_000 + number / 10 % 5 } else { number };
    let visits = impatient(5 * MINUTE, async |number| call(item(number as u32)).await).await;
    assert_eq!(visits.arrived(..).served, 270);
}

/// Asserts that a whole program whose first call hangs ends at its caller's deadline, and makes no
/// more calls once it has ended or its caller has left.
pub(crate) async fn assert_stops_with_its_caller<T>(
    service: Service,
    program: impl AsyncFn() -> T,
) {
    service.start_incident(Fault::Hang);
    let limited = Deadline::after(&StrictTokio, SECOND).attach(program());
    assert!(leave(limited).await.is_some(), "it should end at the deadline");
    // There can be several, since a timeout polls its future once even if no time is left.
    let calls = service.called().len();
    sleep(MINUTE).await;
    assert_eq!(service.called().len(), calls, "after the deadline");

    assert!(leave(program()).await.is_none());
    sleep(MINUTE).await;
    assert_eq!(service.called().len(), calls + 1, "after the caller has left");
}

async fn during_hangs(service: Service, recovery: Duration, call: &Call<'_>) {
    for (item, deadline) in [(0, None), (1, Some(SECOND / 20))] {
        let visit = async |_| match deadline {
            Some(limit) => with_deadline(limit, call(item)).await.ok_or(())?,
            None => call(item).await,
        };
        service.start_incident(Fault::Hang);
        assert_eq!(impatient(MINUTE, visit).await.arrived(..).served, 0);

        service.recover();
        impatient(MINUTE, async |_| call(item).await).await.assert_served(recovery..);
    }
}

async fn while_healthy(service: Service, call: &Call<'_>) {
    const LATENCY: Duration = Duration::from_millis(20);
    service.start_incident(Fault::Delay(LATENCY));

    let hedge = async |_| hedged(LATENCY / 2, async || call(2).await).await;
    impatient(MINUTE, hedge).await.assert_served(..);

    for _ in 0..100 {
        with_deadline(LATENCY / 2, call(3)).await;
    }
    assert_eq!(leave(call(3)).await, Some(Ok(())), "after callers with a short deadline");

    for (nth, item) in (1..).zip(4..) {
        let has_finished = leave_at(nth, call(item)).await.is_some();
        assert_eq!(leave(call(item)).await, Some(Ok(())), "after a caller left at await {nth}");
        if has_finished {
            break;
        }
    }
}
