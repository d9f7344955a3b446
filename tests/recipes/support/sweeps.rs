//! Conditions that every recipe for a request has to meet.
//!
//! `call` makes one request for the given item, and must reach `service` if that item is new.

use std::time::Duration;

use futures::future::LocalBoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, stream};
use mtaio::Runtime;
use mtaio::time::Deadline;
use mtaio_test::callers::Callers;
use mtaio_tokio::StrictTokio;
use tokio::time::{Instant, sleep, timeout};

use super::callers::{hedged, impatient, leave, leave_at, with_deadline};
use super::{Capacity, Fault, MINUTE, SECOND, Service, finish};

/// Boxed, so that each sweep is compiled once.
type Call<'a> = dyn Fn(u32) -> LocalBoxFuture<'a, Result<(), ()>> + 'a;

/// Asserts that callers who leave, hedge or carry a short deadline don't harm later ones.
/// After a hang, all callers must be served again within `recovery`. A slowdown must fail almost
/// none, and an overload must end.
pub(crate) async fn assert_survives_callers<T, E>(
    service: Service,
    recovery: Duration,
    call: impl AsyncFn(u32) -> Result<T, E>,
) {
    assert_survives_callers_up_to(SECOND / 5, service, recovery, call).await;
}

/// Like [`assert_survives_callers`], for a recipe that lets the service slow down only to `latency`.
pub(crate) async fn assert_survives_callers_up_to<T, E>(
    latency: Duration,
    service: Service,
    recovery: Duration,
    call: impl AsyncFn(u32) -> Result<T, E>,
) {
    let call = |item| call(item).map(|result| result.map(drop).map_err(drop)).boxed_local();
    during_hangs(service, recovery, &call).await;
    while_healthy(service, &call).await;
    while_slow(service, latency, &call).await;
    after_an_overload(service, &call).await;
}

/// Asserts that all of 200 lookups a second are served by a pool of ten, when each query slows to
/// 200 ms. That is only enough if a query serves several lookups.
pub(crate) async fn assert_batches_while_slow<T, E>(
    service: Service,
    call: impl AsyncFn(u32) -> Result<T, E>,
) {
    let callers = Callers { every: SECOND / 200, leave_after: 2 * SECOND, during: 20 * SECOND };
    service.set_capacity(Capacity { concurrency: 10, latency: SECOND / 5 });

    let visits = callers.run(&StrictTokio, async |number| call(100 + number as u32).await).await;
    visits.assert_served(..);
}

/// Asserts that a recipe with batches of `size` keeps 90% of its throughput when a call takes ten
/// times their `within`.
///
/// `write_all` gets a source that yields one batch in that time, but only while it is polled.
pub(crate) async fn assert_fills_batches_while_slow(
    service: Service,
    size: u32,
    within: Duration,
    write_all: impl AsyncFnOnce(BoxStream<'static, u64>),
) {
    const BATCHES: u32 = 25;
    let latency = 10 * within;
    service.set_capacity(Capacity { concurrency: 1, latency });
    let read = move |item| sleep(latency / size).map(move |()| item);

    let start = Instant::now();
    finish(write_all(stream::iter(0..u64::from(BATCHES * size)).then(read).boxed())).await;
    let ideal = BATCHES * latency;
    assert!(9 * start.elapsed() <= 10 * ideal, "it took {:?} for {ideal:?}", start.elapsed());
}

/// Asserts that a recipe with a limit still uses 90% of `capacity` when twice as many calls arrive,
/// from callers that wait two seconds.
pub(crate) async fn assert_survives_overload<T, E>(
    rt: &impl Runtime,
    service: Service,
    capacity: Capacity,
    call: impl AsyncFn(u64) -> Result<T, E>,
) {
    service.set_capacity(capacity);
    let callers = twice(capacity, 10 * SECOND);

    // By then, a queue without a limit is longer than its callers wait.
    let tally = callers.run(rt, call).await.arrived(5 * SECOND..);
    assert!(100 * tally.served >= 45 * tally.total(), "about half should be served: {tally:?}");
}

/// Asserts that all callers are served again after ten seconds at twice `capacity`, which is the
/// total of the services behind `call`. The load then falls to two thirds of the capacity.
///
/// Without a limit, a recipe can't serve an overload, but its retries must not sustain one.
pub(crate) async fn assert_overload_ends<T, E>(
    rt: &impl Runtime,
    capacity: Capacity,
    call: impl AsyncFn(u32) -> Result<T, E>,
) {
    overload_and_then(capacity.interval() * 3 / 2, rt, capacity, call).await;
}

/// Like [`assert_overload_ends`], but the load falls to a quarter of the capacity.
///
/// This is only for endpoints without limits, whose pages warn that nothing sheds their load.
pub(crate) async fn assert_overload_ends_at_a_light_load<T, E>(
    rt: &impl Runtime,
    capacity: Capacity,
    call: impl AsyncFn(u32) -> Result<T, E>,
) {
    overload_and_then(capacity.interval() * 4, rt, capacity, call).await;
}

/// After the overload, a caller arrives once in `every`.
async fn overload_and_then<T, E>(
    every: Duration,
    rt: &impl Runtime,
    capacity: Capacity,
    call: impl AsyncFn(u32) -> Result<T, E>,
) {
    let rush = twice(capacity, 10 * SECOND);
    rush.run(rt, async |number| call(3_000 + number as u32).await).await;

    let calm = Callers { every, during: 2 * MINUTE, ..rush };
    let visits = calm.run(rt, async |number| call(4_000 + number as u32).await).await;
    visits.assert_served(90 * SECOND..);
}

/// Callers that wait two seconds, and arrive twice as fast as `capacity` allows.
pub(crate) fn twice(capacity: Capacity, during: Duration) -> Callers {
    Callers { every: capacity.interval() / 2, leave_after: 2 * SECOND, during }
}

/// Asserts that an item `is_consistent` in the end if its write commits after the caller has left,
/// with or without a deadline.
pub(crate) async fn assert_survives_late_commits<T>(
    service: Service,
    call: impl AsyncFn(u32) -> T,
    is_consistent: impl AsyncFn(u32) -> bool,
) {
    service.start_incident(Fault::CommitAfter(SECOND));
    for (item, deadline) in [(0, 10 * MINUTE), (1, SECOND / 10)] {
        let commits = service.succeeded().len();
        drop(timeout(SECOND / 2, with_deadline(deadline, call(item))).await);
        assert_eq!(service.succeeded().len(), commits, "the caller should leave first");

        sleep(10 * SECOND).await;
        assert!(service.succeeded().len() > commits, "the write should commit");
        assert!(is_consistent(item).await, "with a deadline of {deadline:?}");
    }
    service.recover();
}

/// Asserts that items that always fail affect no other item: neither five of them in every tenth
/// request, nor one with a permanent error that a client polls five times a second.
pub(crate) async fn assert_survives_bad_items<T, E>(
    service: Service,
    call: impl AsyncFn(u32) -> Result<T, E>,
) {
    let call = |item| call(item).map(|result| result.map(drop).map_err(drop)).boxed_local();
    beside_rare_bad_items(service, &call).await;
    beside_a_polled_bad_item(service, &call).await;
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

/// The service has several times the capacity that these callers need.
async fn while_slow(service: Service, latency: Duration, call: &Call<'_>) {
    service.recover();
    service.set_capacity(Capacity { concurrency: 20, latency });

    let callers = Callers { every: SECOND / 4, leave_after: 2 * SECOND, during: 30 * SECOND };
    let visits = callers.run(&StrictTokio, async |number| call(500 + number as u32).await).await;
    let tally = visits.arrived(..);
    assert!(100 * tally.served >= 95 * tally.total(), "while the service is slow: {tally:?}");
}

async fn beside_rare_bad_items(service: Service, call: &Call<'_>) {
    service.poison(Fault::Fail, 1_000..1_005);
    let item = |number| if number % 10 == 9 { 1_000 + number / 10 % 5 } else { number };
    let visits = impatient(5 * MINUTE, async |number| call(item(number as u32)).await).await;
    assert_eq!(visits.arrived(..).served, 270);
}

async fn beside_a_polled_bad_item(service: Service, call: &Call<'_>) {
    service.poison(Fault::Reject, [1_005]);
    let poller = Callers { every: SECOND / 5, leave_after: 2 * SECOND, during: MINUTE };
    let polls = poller.run(&StrictTokio, async |_| call(1_005).await);
    let others = impatient(MINUTE, async |number| call(300 + number as u32).await);

    let (polls, others) = futures::join!(polls, others);
    assert_eq!(polls.arrived(..).served, 0, "the bad item should fail");
    others.assert_served(..);
}

async fn after_an_overload(service: Service, call: &Call<'_>) {
    const REQUESTS: Capacity = Capacity { concurrency: 1, latency: Duration::from_millis(100) };

    let before = service.called().len();
    assert_eq!(leave(call(2_000)).await, Some(Ok(())));
    let calls_per_request = (service.called().len() - before).max(1) as u32;
    service.set_capacity(Capacity { latency: REQUESTS.latency / calls_per_request, ..REQUESTS });
    assert_overload_ends(&StrictTokio, REQUESTS, async |item| call(item).await).await;
}
