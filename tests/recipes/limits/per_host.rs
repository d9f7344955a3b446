//! Deliveries to hosts that hang, fail or are slow.

use futures::future::join_all;
use mtaio::policy::PolicyError;
use mtaio_tokio::StrictTokio;
use tokio::time::{Instant, sleep};

use crate::support::callers::{impatient, with_deadline};
use crate::support::sweeps::{assert_survives_callers, assert_survives_overload, twice};
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/limit_per_host.rs", post);

/// All hosts whose names start with `bad`.
const BAD: Service = Service("bad");

async fn post(host: &str) -> io::Result<u16> {
    if host.starts_with("bad") {
        BAD.call(0).await.map_err(io::Error::other)?;
    }
    _post(host).await
}

#[tokio::test(start_paused = true)]
async fn the_program_opens_only_one_hosts_breaker() {
    finish(main()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_host_that_hangs_or_fails_is_cut_off_until_it_recovers() {
    for fault in [Fault::Hang, Fault::Fail] {
        let hosts = hosts(&StrictTokio).unwrap();
        for _incident in 0..2 {
            let before = BAD.called().len();
            BAD.start_incident(fault);
            let backlog = spawn_deliveries(&hosts, "bad", 100);
            sleep(SECOND).await;

            let start = Instant::now();
            assert_eq!(deliver(&hosts, "good").await.unwrap(), 200);
            assert_eq!(start.elapsed(), Duration::ZERO, "other hosts should not wait");

            assert_eq!(finish(backlog).await, 0);
            finish(async {
                while !deliver(&hosts, "bad").await.is_err_and(is_open) {
                    sleep(SECOND / 10).await;
                }
            })
            .await;
            let calls = BAD.called().len() - before;
            assert!(calls <= 12, "{fault:?}: the breaker should open sooner: {calls} calls");

            BAD.recover();
            sleep(5 * SECOND).await;
            for _ in 0..3 {
                assert_eq!(deliver(&hosts, "bad").await.unwrap(), 200);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_host_gets_three_permits_and_its_backlog_is_rejected() {
    let hosts = hosts(&StrictTokio).unwrap();
    BAD.start_incident(Fault::Delay(4 * SECOND));
    assert_eq!(finish(spawn_deliveries(&hosts, "bad", 200)).await, 3);
    assert_eq!(BAD.called().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn all_hosts_share_twenty_permits_and_rejections_open_no_breaker() {
    let hosts = hosts(&StrictTokio).unwrap();
    BAD.start_incident(Fault::Delay(4 * SECOND));
    let hogs = join_all((0..20).map(|host| spawn_deliveries(&hosts, &format!("bad{host}"), 1)));
    sleep(SECOND / 10).await;
    for _ in 0..5 {
        assert_eq!(finish(spawn_deliveries(&hosts, "good", 3)).await, 0);
    }

    assert_eq!(finish(hogs).await, [1; 20]);
    assert_eq!(deliver(&hosts, "good").await.unwrap(), 200);
}

#[tokio::test(start_paused = true)]
async fn a_host_that_takes_six_of_twelve_calls_a_second_serves_six() {
    let hosts = hosts(&StrictTokio).unwrap();
    let capacity = Capacity { concurrency: 3, latency: SECOND / 2 };
    BAD.set_capacity(capacity);

    let callers = twice(capacity, MINUTE);
    let tally = callers.run(&StrictTokio, async |_| deliver(&hosts, "bad").await).await.arrived(..);
    assert_eq!((tally.served / 60, tally.left), (6, 0), "{tally:?}");
}

#[tokio::test(start_paused = true)]
async fn an_overload_of_the_shared_permits_is_shed_too() {
    let hosts = hosts(&StrictTokio).unwrap();
    let capacity = Capacity { concurrency: 20, latency: SECOND / 2 };
    let call = async |number| deliver(&hosts, &format!("bad{}", number % 50)).await;
    assert_survives_overload(&StrictTokio, BAD, capacity, call).await;
}

/// With the changes that the page gives for such callers.
#[tokio::test(start_paused = true)]
async fn callers_without_a_timeout_get_a_backlog_of_100_per_host() {
    let overall = ConcurrencyLimiter::new(&StrictTokio, 20).unwrap();
    let hosts = Hosts::builder(&StrictTokio).build(move |rt, _host| {
        Policy::builder(rt)
            .concurrency_limit(&ConcurrencyLimiter::new(rt, 3)?.max_waiting(100))
            .breaker(&CircuitBreaker::builder(rt).max_silence(5 * SECOND).build()?)
            .concurrency_limit(&overall)
            .timeout(5 * SECOND)
            .build()
    });
    let hosts = hosts.unwrap();
    BAD.start_incident(Fault::Delay(4 * SECOND));
    assert_eq!(finish(spawn_deliveries(&hosts, "bad", 200)).await, 103);

    let backlogs = (0..30).map(|host| spawn_deliveries(&hosts, &format!("bad{host}"), 15));
    assert_eq!(finish(join_all(backlogs)).await, [15; 30], "queueing should open no breaker");
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_release_their_permits() {
    let hosts = hosts(&StrictTokio).unwrap();
    BAD.start_incident(Fault::Hang);
    for _ in 0..30 {
        assert!(tokio::time::timeout(SECOND / 10, deliver(&hosts, "bad")).await.is_err());
    }
    BAD.recover();
    assert_eq!(finish(deliver(&hosts, "bad")).await.unwrap(), 200);
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let hosts = hosts(&StrictTokio).unwrap();
    assert_survives_callers(BAD, 10 * SECOND, async |_| deliver(&hosts, "bad").await).await;
}

#[tokio::test(start_paused = true)]
async fn hosts_that_hang_for_longer_than_callers_wait_hold_up_no_others() {
    let hosts = hosts(&StrictTokio).unwrap();
    BAD.start_incident(Fault::Hang);
    let flood = async |host: u32| {
        impatient(MINUTE, async |_| deliver(&hosts, &format!("bad{}", host % 5)).await).await
    };
    let good = impatient(MINUTE, async |_| {
        with_deadline(SECOND / 10, deliver(&hosts, "good")).await.unwrap()
    });
    futures::join!(join_all((0..20).map(flood)), good).1.assert_served(..);
}

#[tokio::test(start_paused = true)]
async fn a_hang_opens_the_breaker_although_callers_leave_first() {
    let hosts = hosts(&StrictTokio).unwrap();
    let call = async |_| deliver(&hosts, "bad").await;
    for _incident in 0..2 {
        BAD.start_incident(Fault::Hang);
        let tally = impatient(2 * MINUTE, call).await.arrived(MINUTE..);
        assert!(tally.failed >= 20, "the breaker should reject calls between probes: {tally:?}");
        assert_eq!(deliver(&hosts, "good").await.unwrap(), 200);

        BAD.recover();
        impatient(MINUTE, call).await.assert_served(10 * SECOND..);
    }
}

fn is_open(error: anyhow::Error) -> bool {
    matches!(error.downcast(), Ok(PolicyError::<io::Error>::Open(_)))
}

/// Starts the deliveries immediately. The future returns how many have succeeded.
fn spawn_deliveries(hosts: &Hosts, host: &str, count: u32) -> impl Future<Output = usize> + use<> {
    let spawn = |_| {
        let hosts = hosts.clone();
        let host = host.to_owned();
        tokio::spawn(async move { deliver(&hosts, &host).await })
    };
    let tasks = join_all((0..count).map(spawn));
    async { tasks.await.into_iter().flat_map(Result::unwrap).count() }
}
