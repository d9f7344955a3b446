//! A lease whose holder stalls. Its TTL is 10 s, and the holder trusts it for 9 s.

use std::assert_matches;
use std::cell::Cell;
use std::future::pending;
use std::time::Duration;

use mtaio::lease::{HeldLease, Lease, LeaseError};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_redis::RedisNode;
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

const BETWEEN_RENEWALS: Duration = Duration::from_secs(1);
/// The first renewal has been sent by then, and hasn't arrived yet.
const DURING_A_RENEWAL: Duration = Duration::from_micros(3_333_800);
/// After [`BETWEEN_RENEWALS`], this loses the lease, but the server still accepts the late renewal.
const LONG_STALL: Duration = Duration::from_millis(8_500);

fn simulate(scenario: impl AsyncFn(&Sim, &Net)) {
    Sim::explore(Explore::new().seeds(0..6), async |rt| {
        let net = Net::new(&rt);
        net.set_all_links(Link::new().latency(ms(1)));
        Redis::new(&rt).listen(&net.host("redis"), 6379).unwrap();
        scenario(&rt, &net).await;
    });
}

fn lease(host: &Host) -> Lease {
    let node = RedisNode::builder("redis://redis".parse().unwrap()).connect(host).unwrap();
    Lease::builder(&node, "leader").build(host).unwrap()
}

/// Checks that a leader leads again within a second of a stall that begins at `start`.
fn leads_again(start: Duration, stall: Duration) {
    simulate(async |rt, net| {
        let api = net.host("api");
        let lease = lease(&api);
        let leader = lease.clone();
        let lead = async move {
            loop {
                leader.run(|_fence| pending::<()>()).await.unwrap_err();
            }
        };
        api.spawn(lead).detach();
        rt.sleep(start).await;

        api.stall(stall);
        rt.sleep(stall + ms(1_000)).await;
        for _ in 0..10 {
            assert!(lease.stats().is_held, "it should lead after a stall of {stall:?}");
            rt.sleep(ms(1_000)).await;
        }
    });
}

#[test]
fn a_leader_leads_again_after_a_stall_between_renewals() {
    // The second stall ends too late for a reply to arrive before the expiry.
    for stall in [5_000, 7_999, 8_500, 12_000] {
        leads_again(BETWEEN_RENEWALS, ms(stall));
    }
}

#[test]
fn a_leader_leads_again_after_a_stall_during_a_renewal() {
    // The second stall ends before the expiry, but the retry is due after it.
    for stall in [3_000, 5_500, 5_680, 7_000, 12_000] {
        leads_again(DURING_A_RENEWAL, ms(stall));
    }
}

#[test]
fn a_lost_lease_is_released_only_when_its_holder_lets_go() {
    for (start, stall) in [(BETWEEN_RENEWALS, ms(8_500)), (DURING_A_RENEWAL, ms(7_000))] {
        let losses = Cell::new(0);
        simulate(async |rt, net| {
            let stalled = lease(&net.host("api"));
            let other = lease(&net.host("other"));
            let start = rt.sleep(start);
            let held = stalled.acquire().await.unwrap();
            start.await;

            net.host("api").stall(stall);
            rt.sleep(stall + ms(200)).await;
            if held.is_valid() {
                // The sockets came first, so the reply to the renewal in flight saved the lease.
                return;
            }
            losses.set(losses.get() + 1);
            assert!(other.try_acquire().await.unwrap().is_none(), "its work may still be running");

            drop(held);
            rt.sleep(ms(100)).await;
            assert!(other.try_acquire().await.unwrap().is_some(), "the lease should be free");
            assert_eq!(stalled.stats().lost, 1);
        });
        assert!(losses.get() > 0, "some seeds should lose the lease");
    }
}

#[test]
fn a_former_holder_does_not_release_the_lease_of_its_successor() {
    simulate(async |rt, net| {
        let stalled = lease(&net.host("api"));
        let held = stalled.acquire().await.unwrap();
        rt.sleep(BETWEEN_RENEWALS).await;

        net.host("api").stall(ms(12_000));
        let successor = lease(&net.host("other")).acquire().await.unwrap();
        held.lost().cancelled().await;
        held.release().await;

        rt.sleep(ms(100)).await;
        assert!(stalled.try_acquire().await.unwrap().is_none());
        rt.sleep(ms(20_000)).await;
        assert!(successor.is_valid());
    });
}

/// Stalls the holder of the lease, and returns as soon as the lease is lost.
async fn lose(rt: &Sim, api: &Host) -> HeldLease {
    let held = lease(api).acquire().await.unwrap();
    rt.sleep(BETWEEN_RENEWALS).await;

    api.stall(LONG_STALL);
    let end_of_stall = rt.now() + LONG_STALL;
    held.lost().cancelled().await;
    assert!(rt.now() - end_of_stall < ms(1), "the loss should be announced immediately");
    held
}

async fn is_free(net: &Net) -> bool {
    lease(&net.host("other")).try_acquire().await.unwrap().is_some()
}

#[test]
fn a_process_that_exits_after_it_has_lost_its_lease_leaves_the_lease_free() {
    simulate(async |rt, net| {
        let api = net.host("api");
        let held = lose(rt, &api).await;
        // The late renewal reaches the server meanwhile.
        rt.sleep(ms(100)).await;
        assert!(!is_free(net).await);

        held.release().await;
        api.crash();
        assert!(is_free(net).await);
    });
}

#[test]
fn a_second_stall_right_after_run_does_not_look_like_an_outage() {
    simulate(async |rt, net| {
        let api = net.host("api");
        let lease = lease(&api);
        let holder = lease.clone();
        let task = api.spawn(async move { holder.run(|_fence| pending::<()>()).await });
        rt.sleep(BETWEEN_RENEWALS).await;

        api.stall(LONG_STALL);
        assert_matches!(task.await.unwrap(), Err(LeaseError::Lost));
        api.stall(ms(60_000));
        rt.sleep(ms(61_000)).await;
        assert!(lease.stats().is_reachable);
    });
}

#[test]
fn a_shutdown_releases_the_lost_lease_of_a_task_that_it_aborts() {
    simulate(async |rt, net| {
        let api = net.host("api");
        let tasks = Supervisor::new(&api, &CancellationToken::new());
        let lease = lease(&api);
        tasks.try_spawn_once("leader", async move {
            let _held = lease.acquire().await?;
            pending::<Result<(), LeaseError>>().await
        });
        rt.sleep(BETWEEN_RENEWALS).await;

        api.stall(LONG_STALL);
        rt.sleep(LONG_STALL + ms(100)).await;
        assert!(!is_free(net).await);

        assert!(tasks.shutdown(Duration::ZERO).report().await.failed.is_empty());
        api.crash();
        assert!(is_free(net).await);
    });
}

#[test]
fn a_shutdown_right_after_a_stall_waits_for_the_release_of_a_leader() {
    simulate(async |rt, net| {
        let api = net.host("api");
        let stop = CancellationToken::new();
        let tasks = Supervisor::new(&api, &stop);
        let job = |_fence| pending::<Result<(), String>>();
        tasks.try_spawn("leader", lease(&api).leading(&stop, job));
        rt.sleep(BETWEEN_RENEWALS).await;

        // The release is then still in flight when the shutdown begins.
        net.set_all_links(Link::new().latency(ms(100)));
        api.stall(LONG_STALL);
        rt.sleep(LONG_STALL + ms(1)).await;

        let start = rt.now();
        assert!(tasks.shutdown(Duration::ZERO).report().await.failed.is_empty());
        assert!(rt.now() - start >= ms(199), "it should wait for the server's reply");
        api.crash();
        assert!(is_free(net).await);
    });
}

#[test]
fn the_release_of_a_lost_lease_waits_for_one_timeout_if_the_server_is_cut_off() {
    simulate(async |rt, net| {
        let held = lose(rt, &net.host("api")).await;
        net.host("redis").stall(ms(5_000));

        let start = rt.now();
        held.release().await;
        assert_eq!((rt.now() - start).as_millis(), 1_000);
    });
}
