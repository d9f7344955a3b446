//! Hosts that lose the CPU.

use std::assert_matches;
use std::collections::BTreeSet;
use std::future::pending;
use std::io::ErrorKind;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::{AsyncReadExt, AsyncWriteExt};
use mtaio::time::timeout;
use mtaio::{Instant, JoinError, Runtime, RuntimeExt};
use mtaio_sim::net::{Connection, Host, Link, Net};
use mtaio_sim::{Explore, Faults, Sim};

use crate::guarantees::common::{Log, ms};

const SECOND: Duration = Duration::from_secs(1);

/// Runs a scenario with spurious polls, and with the search for lost wakeups.
fn explore<F: Future<Output = ()>>(scenario: impl Fn(Sim) -> F) {
    let explore = Explore::new().seeds(0..30).faults(Faults::new().spurious_polls(0.2));
    Sim::explore(explore.rescue_before_time(), scenario);
}

fn millis(rt: &impl Runtime) -> u64 {
    rt.now().as_nanos() / 1_000_000
}

/// Returns the host `api`, its end of a connection, and the peer's end. The buffers hold 4 bytes.
async fn connected(net: &Net) -> (Host, Connection, Connection) {
    net.set_all_links(Link::new().buffer(4));
    let api = net.host("api");
    let listener = api.listen(80).unwrap();
    let peer = net.host("peer").connect("api:80").await.unwrap();
    let (own, _) = listener.accept().await.unwrap();
    (api, own, peer)
}

#[test]
fn only_the_tasks_of_the_stalled_host_stop() {
    explore(async |rt| {
        let net = Net::new(&rt);
        let [api, other] = ["api", "other"].map(|name| {
            let host = net.host(name);
            let clock = rt.clone();
            host.spawn(async move {
                clock.sleep(ms(10)).await;
                millis(&clock)
            })
        });
        rt.sleep(ms(5)).await;

        net.host("api").stall(ms(100));
        let clock = rt.clone();
        let blocking = net.host("api").unblock(move || millis(&clock));

        assert_eq!(blocking.await.unwrap(), 105);
        assert_eq!(api.await.unwrap(), 105);
        assert_eq!(other.await.unwrap(), 10);
    });
}

#[test]
fn a_task_that_stalls_its_own_host_runs_until_its_next_pending_await() {
    explore(async |rt| {
        let api = Net::new(&rt).host("api");
        let task = api.clone().spawn(async move {
            api.stall(ms(100));
            let before = millis(&api);
            api.yield_now().await;
            [before, millis(&api)]
        });
        assert_eq!(task.await.unwrap(), [0, 100]);
    });
}

#[derive(Clone, Copy, Debug)]
enum Wait {
    Read,
    Write,
    Accept,
}

/// Returns whether a timeout fires, although its socket became ready during a stall.
async fn times_out(rt: Sim, wait: Wait) -> bool {
    let net = Net::new(&rt);
    let (api, mut own, mut peer) = connected(&net).await;
    let listener = api.listen(81).unwrap();
    let timer = api.sleep(ms(50));
    let task = api.spawn(async move {
        let io = pin!(async {
            match wait {
                Wait::Read => own.read_exact(&mut [0]).await.unwrap(),
                Wait::Write => own.write_all(&[0; 8]).await.unwrap(),
                Wait::Accept => drop(listener.accept().await.unwrap()),
            }
        });
        matches!(select(io, timer).await, Either::Right(_))
    });
    rt.sleep(ms(1)).await;

    api.stall(ms(100));
    match wait {
        Wait::Read => peer.write_all(&[0]).await.unwrap(),
        Wait::Write => peer.read_exact(&mut [0; 4]).await.unwrap(),
        Wait::Accept => drop(net.host("peer").connect("api:81").await.unwrap()),
    }
    task.await.unwrap()
}

#[test]
fn the_seed_decides_whether_timers_or_sockets_come_first() {
    for wait in [Wait::Read, Wait::Write, Wait::Accept] {
        let explore = Explore::new().rescue_before_time();
        let run = |seed| explore.run_seed(seed, |rt| times_out(rt, wait)).unwrap();
        assert_eq!(BTreeSet::from_iter((0..20).map(run)), [false, true].into(), "{wait:?}");
    }
}

/// Returns whether data that arrives during a stall beats a timeout that expires during it.
async fn is_read_in_time(rt: Sim) -> bool {
    let net = Net::new(&rt);
    let api = net.host("api");
    let listener = api.listen(80).unwrap();
    let mut client = net.host("client").connect("api:80").await.unwrap();
    let (mut accepted, _) = listener.accept().await.unwrap();

    let reader = api.spawn(async move { accepted.read(&mut [0]).await.unwrap() });
    let clock = api.clone();
    let caller = api.spawn(async move { timeout(&clock, 2 * SECOND, reader).await.is_ok() });
    rt.sleep(SECOND).await;

    api.stall(5 * SECOND);
    client.write_all(b"a").await.unwrap();
    caller.await.unwrap()
}

#[test]
fn a_recorded_replay_repeats_the_order_after_a_stall() {
    let faults = Faults::new().spurious_polls(0.2).late_timers(SECOND / 10);
    let explore = Explore::new().faults(faults).rescue_before_time().record();
    let mut outcomes = BTreeSet::new();
    for seed in 0..50 {
        let (report, outcome) = explore.run_reported(seed, is_read_in_time);
        let outcome = outcome.unwrap();
        let replay = report.replay().unwrap().to_string();
        assert_eq!(replay.contains("t0=1"), !outcome, "seed {seed}: {replay}");

        let replayed = explore.run_replay(&replay.parse().unwrap(), is_read_in_time);
        assert_eq!(replayed.unwrap(), outcome);
        outcomes.insert(outcome);
    }
    assert_eq!(outcomes.len(), 2);
}

#[test]
fn a_restart_ends_a_stall() {
    Sim::run(1, |rt| async move {
        let old = Net::new(&rt).host("api");
        old.stall(Duration::MAX);
        let api = old.restart();
        old.stall(SECOND);

        api.spawn(async {}).await.unwrap();
        assert_eq!(rt.now(), Instant::ZERO);
    });
}

#[test]
fn sockets_take_data_until_they_are_full() {
    explore(async |rt| {
        let (api, mut own, mut peer) = connected(&Net::new(&rt)).await;
        let reader = api.spawn(async move { own.read_exact(&mut [0; 5]).await });
        api.stall(ms(100));

        peer.write_all(&[0; 4]).await.unwrap();
        assert_eq!(millis(&rt), 0);
        peer.write_all(&[0]).await.unwrap();
        assert_eq!(millis(&rt), 100);
        reader.await.unwrap().unwrap();
    });
}

#[test]
fn wakers_from_before_the_stall_run_after_it() {
    struct Clock(Sim, Mutex<Vec<u64>>);

    impl Wake for Clock {
        fn wake(self: Arc<Self>) {
            self.1.lock().unwrap().push(millis(&self.0));
        }
    }

    explore(async |rt| {
        let (api, mut own, mut peer) = connected(&Net::new(&rt)).await;
        let clock = Arc::new(Clock(rt.clone(), Mutex::default()));
        let waker = Waker::from(Arc::clone(&clock));
        let mut timer = api.sleep(ms(10));
        let _task = api.spawn(async move {
            let cx = || Context::from_waker(&waker);
            assert!(Pin::new(&mut timer).poll(&mut cx()).is_pending());
            assert!(pin!(own.read(&mut [0])).poll(&mut cx()).is_pending());
            pending::<()>().await;
        });
        rt.run_until_stalled().await;

        api.stall(ms(100));
        peer.write_all(&[0]).await.unwrap();
        rt.sleep(ms(200)).await;
        assert_eq!(*clock.1.lock().unwrap(), [100, 100]);
    });
}

#[test]
fn overlapping_stalls_end_once_at_the_latest_of_their_ends() {
    // The first stall lasts from 0 to 100 ms, and the second one begins at 40 ms.
    for (second, end) in [(0, 100), (10, 100), (60, 100), (200, 240)] {
        explore(async |rt| {
            let api = Net::new(&rt).host("api");
            let log = Log::default();
            api.stall(ms(100));
            let ticks = api.spawn({
                let api = api.clone();
                let log = log.clone();
                async move {
                    for _ in 0..2 {
                        log.push(millis(&api).try_into().unwrap());
                        api.sleep(ms(1)).await;
                    }
                }
            });

            rt.sleep(ms(40)).await;
            api.stall(ms(second));
            ticks.await.unwrap();
            assert_eq!(log.entries(), [end, end + 1]);
        });
    }
}

#[test]
fn a_stall_can_begin_as_another_one_ends() {
    for nanos in 0..3 {
        explore(async |rt| {
            let api = Net::new(&rt).host("api");
            let task = api.spawn(api.sleep(ms(150)));
            api.stall(ms(100));

            rt.sleep(ms(100) + Duration::from_nanos(nanos)).await;
            api.stall(ms(100));
            task.await.unwrap();
            assert_eq!(millis(&rt), 200);
        });
    }
}

#[test]
fn a_crash_ends_a_stall_immediately() {
    explore(async |rt| {
        let (api, mut own, mut peer) = connected(&Net::new(&rt)).await;
        let task = api.spawn(async {
            unreachable!("the task should not run");
        });
        api.stall(ms(100));
        // This handle outlives its host.
        let reader = rt.spawn(async move { own.read(&mut [0]).await });
        rt.sleep(ms(10)).await;

        api.crash();
        assert_matches!(task.await, Err(JoinError::RuntimeGone));
        assert_eq!(reader.await.unwrap().unwrap_err().kind(), ErrorKind::NotConnected);
        assert_eq!(peer.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::ConnectionReset);

        api.stall(ms(100));
        let restarted = api.restart();
        restarted.spawn(restarted.sleep(ms(1))).await.unwrap();
        assert_eq!(millis(&rt), 11);
    });
}

#[test]
fn a_stall_that_is_longer_than_the_scenario_is_not_a_leak() {
    for duration in [ms(100), Duration::MAX] {
        explore(async |rt| {
            let api = Net::new(&rt).host("api");
            api.spawn(api.sleep(ms(5))).detach();
            rt.sleep(ms(1)).await;

            api.stall(duration);
            rt.sleep(ms(10)).await;
        });
    }
}

#[test]
fn late_timers_do_not_lengthen_a_stall() {
    Sim::explore(Explore::new().faults(Faults::new().late_timers(ms(50))), async |rt| {
        let api = Net::new(&rt).host("api");
        api.stall(ms(100));
        api.spawn(async {}).await.unwrap();
        assert_eq!(rt.now(), Instant::ZERO + ms(100));
    });
}
