//! A pool whose queue is as long as callers wait, with and without holds. The tests in this
//! file run in virtual time. `drivers` and `sweep` belong to the release tier.

mod drivers;
mod recipe;
mod simulated;
mod sweep;

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::ops::Range;
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures_util::future::join;
use http::{Request, Response};
use http_body_util::Full;
use mtaio::cache::CacheNode;
use mtaio::lease::Once;
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_http::server::IdempotencyLayer;
use mtaio_jobs::JobQueue;
use mtaio_postgres::PostgresNode;
use mtaio_sim::Sim;
use mtaio_test::callers::{Callers, Visits};
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::ms;
use mtaio_test::pool::{PoolSettings, Silence};
use tower_layer::Layer;
use tower_service::Service;

use self::simulated::{Burst, Driver, Holds, Program};

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The size of sqlx's default pool, with connects of 100 ms.
const fn default_pool(outage: Range<Duration>) -> PoolSettings {
    PoolSettings {
        size: 10,
        connect: ms(100),
        statement: ms(2),
        outage,
        silence: Silence::Swallows,
    }
}

/// A pool that few calls can jam.
const fn small_pool(outage: Range<Duration>) -> PoolSettings {
    PoolSettings { size: 2, connect: ms(200), statement: ms(5), outage, silence: Silence::Swallows }
}

/// A handler that always succeeds.
#[derive(Clone)]
struct Payments;

impl Service<Request<Full<Bytes>>> for Payments {
    type Response = Response<Full<Bytes>>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<Full<Bytes>>) -> Self::Future {
        ready(Ok(Response::default()))
    }
}

async fn pay(layer: &IdempotencyLayer, key: u64) -> Result<()> {
    let request = Request::post("/payments").header("idempotency-key", key);
    let Ok(response) = layer.layer(Payments).call(request.body(Full::default())?).await;
    ensure!(response.status().is_success(), "status {}", response.status());
    Ok(())
}

/// Sends ten requests a second through `IdempotencyLayer`, for a new user.
async fn keep_paying(rt: &impl Runtime, node: PostgresNode, during: Duration) -> Visits {
    let user = rt.entropy().to_string();
    let layer = IdempotencyLayer::new(rt, node, move |_| Some(user.clone()));
    let callers = Callers { every: ms(100), leave_after: secs(5), during };
    callers.run(rt, async |key| pay(&layer, key).await).await
}

/// Asserts that the callers of `period` are all served with holds, and none without them.
#[track_caller]
fn assert_only_holds_serve(visits: &Visits, holds: Holds, period: Range<Duration>) {
    match holds {
        Holds::Off => assert_eq!(visits.arrived(period).served, 0, "it should stay jammed"),
        Holds::On => visits.assert_served(period),
    }
}

#[test]
fn the_idempotency_layer_is_back_two_seconds_after_an_outage_of_30_seconds() {
    for holds in [Holds::Off, Holds::On] {
        Sim::run(0, async |rt| {
            let node = holds.node(&rt, Driver::new(&rt, &default_pool(secs(1)..secs(31))));
            let visits = keep_paying(&rt, node, secs(42)).await;
            visits.assert_served(..ms(900));
            assert_only_holds_serve(&visits, holds, secs(33)..secs(42));

            // The layer retries its releases until their leases end.
            rt.sleep(secs(35)).await;
        });
    }
}

/// The outages end during a hold, between two holds, and during the second.
#[test]
fn a_jammed_pool_recovers_whenever_the_outage_ends() {
    for end in [3_000, 11_500, 12_500, 13_500, 14_500, 16_000].map(ms) {
        let pool = small_pool(Duration::ZERO..end);
        let program = Program::new(pool.clone(), [pool.jamming_callers(secs(1), end + secs(6))]);
        for holds in [Holds::Off, Holds::On] {
            let visits = &program.run(0, holds).visits[0];
            assert_only_holds_serve(visits, holds, end + secs(3)..end + secs(6));
        }
    }
}

/// They are the first to fail, so a hold starts before it is known how long the others wait.
#[test]
fn a_few_impatient_callers_do_not_keep_the_pool_jammed() {
    let most = Callers { every: ms(50), leave_after: secs(3), during: secs(20) };
    let few = Callers { every: ms(103), leave_after: ms(500), ..most };
    let program = Program::new(small_pool(secs(1)..secs(11)), [most, few]);
    for holds in [Holds::Off, Holds::On] {
        for visits in &program.run(0, holds).visits {
            assert_only_holds_serve(visits, holds, secs(16)..secs(20));
        }
    }
}

#[test]
fn a_smaller_pool_leaves_less_time_for_a_connect() {
    for (size, connect, recovers) in
        [(1, 450, true), (4, 750, true), (10, 850, true), (10, 1_100, false)]
    {
        let pool =
            PoolSettings { size, connect: ms(connect), ..small_pool(Duration::ZERO..secs(6)) };
        let callers = Callers { every: ms(23), leave_after: secs(1), during: secs(12) };
        let program = Program::new(pool, [callers]);

        let tally = program.run(0, Holds::On).visits[0].arrived(secs(10)..);
        assert_eq!(tally.served, if recovers { tally.total() } else { 0 }, "{program:?}");
    }
}

#[test]
fn claims_recover_from_a_jam() {
    for holds in [Holds::Off, Holds::On] {
        Sim::run(0, async |rt| {
            let pool = small_pool(Duration::ZERO..secs(5));
            let node = holds.node(&rt, Driver::new(&rt, &pool));
            let once = Once::builder(&node, "reports").build(&rt).expect("valid settings");

            let callers = pool.jamming_callers(secs(2), secs(10));
            let visits = callers.run(&rt, async |id| once.claim(&id.to_string()).await).await;
            assert_only_holds_serve(&visits, holds, secs(7)..secs(10));
        });
    }
}

/// The callers outlast the store's timeout. At 20 s, the queue outlasts a hold of the usual length.
#[test]
fn the_job_store_recovers_from_a_jam() {
    for limit in [secs(5), secs(20)] {
        for holds in [Holds::Off, Holds::On] {
            Sim::run(0, async |rt| {
                let pool = small_pool(Duration::ZERO..limit * 2);
                let store = holds.jobs(&rt, Driver::new(&rt, &pool), limit);
                let queue = JobQueue::<u32>::builder("jobs").build(&rt, store);
                let queue = queue.expect("valid settings");

                let callers = pool.jamming_callers(limit * 2, limit * 4);
                let visits = callers.run(&rt, async |_| queue.resume().await).await;
                assert_only_holds_serve(&visits, holds, limit * 3..limit * 4);
            });
        }
    }
}

#[test]
fn a_shared_pool_recovers_only_if_each_of_its_users_holds_calls() {
    for holds in [Holds::Off, Holds::On] {
        Sim::run(0, async |rt| {
            let pool = small_pool(secs(1)..secs(6));
            let driver = Driver::new(&rt, &pool);
            let first = Holds::On.node(&rt, driver.clone());
            let second = holds.node(&rt, driver);

            let callers = Callers { every: ms(50), leave_after: secs(1), during: secs(12) };
            let others = Callers { every: ms(51), ..callers };
            let visits = join(
                callers.run(&rt, async |_| first.ping().await),
                others.run(&rt, async |_| second.ping().await),
            );
            for visits in <[_; 2]>::from(visits.await) {
                assert_only_holds_serve(&visits, holds, secs(9)..secs(12));
            }
        });
    }
}

#[test]
fn a_burst_after_an_outage_succeeds_as_it_does_without_holds() {
    // A connect that is swallowed keeps its slot until its caller leaves, a second later.
    let stalled = [4_000, 4_100, 4_500, 9_000].map(|at| (Silence::Stalls, ms(at)));
    let swallowed = [4_500, 5_000, 9_000].map(|at| (Silence::Swallows, ms(at)));
    let callers = Callers { every: ms(40), leave_after: secs(1), during: secs(4) };
    for calls in [10, 30, 100, 300] {
        for (silence, at) in stalled.into_iter().chain(swallowed) {
            let pool = default_pool(Duration::ZERO..secs(4));
            let pool = PoolSettings { statement: ms(20), silence, ..pool };
            let burst = Some(Burst { at, calls });
            let program = Program { burst, ..Program::new(pool, [callers]) };
            let [off, on] = [Holds::Off, Holds::On].map(|holds| program.run(0, holds));

            assert!(on.last_held.is_some(), "the outage should start a hold");
            assert_eq!([off.burst_served, on.burst_served], [calls; 2], "{program:?}");
        }
    }
}

#[test]
fn the_hold_ends_with_the_queue_so_a_later_queue_is_left_to_the_pool() {
    let pool = small_pool(Duration::ZERO..secs(3));
    let burst = Some(Burst { at: secs(6), calls: 100 });
    let callers = pool.jamming_callers(secs(1), secs(8));
    let report = Program { burst, ..Program::new(pool, [callers]) }.run(0, Holds::On);

    assert!(report.last_held.is_some_and(|at| at < secs(5)), "{:?}", report.last_held);
    assert_eq!(report.burst_served, 100);
}

#[test]
fn no_call_is_held_after_the_holds_time_limit() {
    // The hold starts after 2 s. These callers leave just too soon to start another.
    let callers = Callers { every: ms(50), leave_after: secs(1), during: ms(12_900) };
    let program = Program::new(small_pool(Duration::ZERO..secs(60)), [callers]);

    let last_held = program.run(0, Holds::On).last_held.expect("there should be a hold");
    assert!((ms(11_900)..ms(12_100)).contains(&last_held), "{last_held:?}");
}

#[test]
fn a_hold_restarts_only_once_for_callers_that_wait_until_the_nodes_timeout() {
    // The hold starts after 2 s, and restarts when the eighth patient call times out, after 5.7 s.
    let impatient = Callers { every: ms(50), leave_after: secs(1), during: ms(16_500) };
    let patient = Callers { every: ms(100), leave_after: secs(60), ..impatient };
    let program = Program::new(small_pool(Duration::ZERO..secs(60)), [impatient, patient]);

    let last_held = program.run(0, Holds::On).last_held.expect("there should be a hold");
    assert!((ms(15_600)..ms(15_900)).contains(&last_held), "{last_held:?}");
}

#[test]
fn nothing_is_held_without_holds_without_a_queue_or_while_calls_succeed() {
    let down = Duration::ZERO..secs(60);
    let callers = Callers { every: ms(50), leave_after: secs(1), during: secs(5) };
    let large = PoolSettings { size: 25, ..small_pool(down.clone()) };
    let busy = PoolSettings { statement: ms(105), ..small_pool(Duration::ZERO..Duration::ZERO) };

    for (pool, holds) in [(small_pool(down), Holds::Off), (large, Holds::On), (busy, Holds::On)] {
        let program = Program::new(pool, [callers]);
        assert_eq!(program.run(0, holds).last_held, None, "{program:?}");
    }
}

#[test]
fn in_an_overload_more_calls_succeed_and_patient_callers_are_still_served() {
    let pool = PoolSettings { statement: ms(50), ..small_pool(Duration::ZERO..Duration::ZERO) };
    let crowd = Callers { every: ms(12), leave_after: secs(1), during: secs(15) };
    let patient = Callers { every: ms(1_003), leave_after: secs(3), ..crowd };
    let program = Program::new(pool, [crowd, patient]);
    let [off, on] = [Holds::Off, Holds::On].map(|holds| program.run(0, holds));

    on.visits[1].assert_served(..);
    let [off, on] = [off, on].map(|report| report.visits[0].arrived(..).served);
    assert!(on > 2 * off, "{on} with holds, and {off} without");
}

#[test]
fn a_short_acquire_timeout_is_no_remedy_and_does_not_defeat_holds() {
    let pool = small_pool(Duration::ZERO..secs(5));
    let callers = pool.jamming_callers(secs(1), secs(10));
    let program = Program { acquire_timeout: Some(ms(500)), ..Program::new(pool, [callers]) };
    for holds in [Holds::Off, Holds::On] {
        let visits = &program.run(0, holds).visits[0];
        assert_only_holds_serve(visits, holds, secs(7)..secs(10));
    }
}

#[test]
fn a_held_call_that_is_no_longer_polled_does_not_keep_the_pool_jammed() {
    Sim::run(0, async |rt| {
        let pool = small_pool(Duration::ZERO..secs(5));
        let node = Holds::On.node(&rt, Driver::new(&rt, &pool));
        let callers = pool.jamming_callers(secs(1), secs(10));
        let mut unpolled = node.ping();
        let stop_polling = async {
            rt.sleep(secs(4)).await;
            timeout(&rt, ms(1), &mut unpolled).await.expect_err("it should still wait");
        };

        let (visits, ()) = join(callers.run(&rt, async |_| node.ping().await), stop_polling).await;
        visits.assert_served(secs(7)..);
    });
}

#[test]
fn holds_are_logged_once_a_minute() {
    let callers = Callers { every: ms(100), leave_after: secs(1), during: secs(100) };
    let program = Program::new(small_pool(Duration::ZERO..secs(200)), [callers]);

    for (holds, warnings) in [(Holds::Off, 0), (Holds::On, 2)] {
        let log = Recorder::warnings();
        let _guard = set_subscriber(log.clone());
        program.run(0, holds);

        let lines = Vec::from_iter(log.events().iter().map(|event| event.line(event.target)));
        let count = |text| lines.iter().filter(|line| line.contains(text)).count();
        assert_eq!(count("calls are held back"), warnings, "{lines:?}");
        assert_eq!(count("pool_size=2"), warnings, "{lines:?}");
        assert_eq!(count("calls keep timing out"), 2, "{lines:?}");
    }
}

/// An abandoned write makes the server revoke earlier ones, which then have to be resent.
#[test]
fn only_a_write_that_got_a_connection_counts_as_abandoned() {
    // The connect takes 200 ms, and the statement 5 ms.
    for (leave_after, abandoned) in [(ms(100), 0), (ms(202), 1)] {
        Sim::run(0, async |rt| {
            let driver = Driver::new(&rt, &small_pool(Duration::ZERO..Duration::ZERO));
            let node = PostgresNode::new(&rt, driver.clone());
            let write = timeout(&rt, leave_after, node.insert(b"key", b"value", None)).await;
            write.expect_err("the caller should leave");

            node.ping().await.expect("the server should reply");
            assert_eq!(driver.last_abandoned(), Some(abandoned));
        });
    }
}
