//! Deliveries to hosts that hang, fail or are slow.

use futures::future::join_all;
use mtaio_tokio::StrictTokio;
use tokio::time::{Instant, sleep};

use crate::support::callers::{impatient, with_deadline};
use crate::support::sweeps::assert_survives_callers;
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("docs/components/limits.md#limits-per-host-and-overall", post);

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
            let calls = BAD.called().len() - before;
            assert!(calls <= 12, "{fault:?}: the breaker should reject the backlog: {calls} calls");

            BAD.recover();
            sleep(5 * SECOND).await;
            for _ in 0..3 {
                assert_eq!(deliver(&hosts, "bad").await.unwrap(), 200);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_host_gets_three_permits_and_a_bounded_backlog() {
    let hosts = hosts(&StrictTokio).unwrap();
    BAD.start_incident(Fault::Delay(4 * SECOND));
    let backlog = spawn_deliveries(&hosts, "bad", 200);
    sleep(SECOND).await;
    assert_eq!(BAD.called().len(), 3);
    assert_eq!(finish(backlog).await, 103);
}

#[tokio::test(start_paused = true)]
async fn all_hosts_share_twenty_permits_and_queueing_opens_no_breaker() {
    let hosts = hosts(&StrictTokio).unwrap();
    BAD.start_incident(Fault::Delay(4 * SECOND));
    let backlogs =
        join_all((0..30).map(|host| spawn_deliveries(&hosts, &format!("bad{host}"), 15)));
    sleep(SECOND).await;
    assert_eq!(BAD.called().len(), 20);
    assert_eq!(finish(backlogs).await, [15; 30]);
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
