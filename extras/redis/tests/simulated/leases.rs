//! Leases and claims of several instances, with partitions, frozen holders, crashes and failovers.

use std::assert_matches;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join;
use mtaio::lease::{Lease, LeaseError, Once};
use mtaio::supervisor::Supervisor;
use mtaio::time::Deadline;
use mtaio::{CancellationToken, Instant, RuntimeExt};
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_runtime::Runtime;
use mtaio_sim::net::{Link, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

use super::frozen::{Freezer, Process};
use super::limit_client::{Client, Condition, explore, survive_cancellation};
use crate::common::rounds;

const TTL: Duration = Duration::from_secs(1);

fn lease(rt: &impl Runtime, client: &Client) -> Lease {
    let builder = Lease::builder(&client.leases(), "work").ttl(TTL).timeout(ms(200));
    builder.build(rt).unwrap()
}

#[test]
fn a_loss_is_counted_even_if_the_holder_notices_it_first() {
    Sim::run(0, |rt| async move {
        let renewer = Freezer::wrap(Net::new(&rt).host("a"));
        let lease = lease(&renewer, &Client::new(&rt));
        let work = async |_| {
            renewer.freeze();
            rt.sleep(TTL * 2).await;
        };
        let thaw = async {
            rt.sleep(TTL * 3).await;
            renewer.thaw();
        };

        let (result, ()) = join(lease.run(work), thaw).await;
        assert_matches!(result, Err(LeaseError::Lost));
        assert_eq!(lease.stats().lost, 1);
    });
}

#[test]
fn only_one_holder_works_at_a_time() {
    survive_cancellation(|rt| async move {
        let (client, inside) = (Client::new(&rt), Arc::new(AtomicU32::new(0)));
        let task = |name: &'static str| {
            let (lease, rt, inside) =
                (lease(&rt, &client.another()), rt.clone(), Arc::clone(&inside));
            rt.clone().spawn_named(name, async move {
                let mut last = 0;
                for _ in 0..3 {
                    let work = async |fence| {
                        assert!(fence > last, "fencing token {fence} should exceed {last}");
                        last = fence;
                        assert_eq!(
                            inside.fetch_add(1, Ordering::Relaxed),
                            0,
                            "the lease has two holders"
                        );
                        let _leave = Leave(&inside);
                        rt.sleep(ms(20)).await;
                    };
                    lease.run(work).await.unwrap();
                }
            })
        };
        let (worker, others) = (task("worker"), [task("ada"), task("bob")]);
        drop(worker.await);
        for other in others {
            other.await.expect("other calls should be unaffected");
        }
        // Dropping the holder releases the lease without waiting for it to expire.
        assert!(rt.now() <= Instant::ZERO + Duration::from_secs(9), "{:?}", rt.now());
        rt.sleep(ms(50)).await;
    });
}

struct Leave<'a>(&'a AtomicU32);

impl Drop for Leave<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[test]
fn work_is_cancelled_before_another_instance_can_have_the_lease() {
    explore(|rt| async move {
        let (lost_client, client) = {
            let client = Client::new(&rt);
            (client.another(), client)
        };
        let (lost, other) = (lease(&rt, &lost_client), lease(&rt, &client));
        let held = lost.acquire().await.unwrap();
        assert!(other.try_acquire().await.unwrap().is_none());

        // It is renewed while the holder is alive.
        let ended = held.run(rt.sleep(5 * TTL)).await;
        assert!(ended.is_ok() && lost.stats().is_held, "{ended:?}");

        lost_client.set(Condition::Silent);
        let waiting = rt.spawn({
            let (rt, other) = (rt.clone(), other.clone());
            async move { other.acquire().await.map(|next| (rt.now(), next)) }
        });
        let ended = held.run(std::future::pending::<()>()).await;
        assert_matches!(ended, Err(LeaseError::Lost));
        let (cancelled, is_lost) = (rt.now(), !held.is_valid());
        let (taken, next) = waiting.await.unwrap().unwrap();
        assert!(cancelled < taken, "{cancelled:?}, {taken:?}");
        assert!(is_lost && next.fence() > held.fence());
        assert_eq!((lost.stats().lost, lost.stats().is_held), (1, false));
        next.release().await;
        assert!(
            client.another().redis.call(&[b"EXISTS", b"mtaio:lease:work"]) == Reply::Integer(1)
        );
        let deadline = Deadline::after(&rt, ms(100));
        let third = deadline.run(&rt, async { other.acquire().await }).await;
        drop(third.unwrap().expect("the lease should be released"));
        rt.sleep(ms(500)).await;
    });
}

#[test]
fn a_claim_is_made_once() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let once = |ttl| {
            let builder = Once::builder(&client.another().leases(), "reports").ttl(ttl);
            builder.build(&rt).unwrap()
        };
        let day = Duration::from_hours(24);
        let claims = [(); 6].map(|()| {
            let (once, rt) = (once(day), rt.clone());
            rt.clone().spawn(async move {
                rt.sleep(ms(rt.entropy() % 10)).await;
                // The work finishes immediately, which doesn't release the claim.
                once.claim("monday").await.unwrap().is_some()
            })
        });
        let mut count = 0;
        for claim in claims {
            count += u32::from(claim.await.unwrap());
        }
        assert_eq!(count, 1);
        rt.sleep(day / 2).await;
        let (first, late) = (once(day), once(day));
        assert!(late.claim("monday").await.unwrap().is_none());

        let tuesday =
            first.claim("tuesday").await.unwrap().expect("another id should be claimable");
        assert!(late.claim("tuesday").await.unwrap().is_none());
        tuesday.release().await.unwrap();
        assert!(late.claim("tuesday").await.unwrap().is_some());
        rt.sleep(day / 2).await;
        assert!(late.claim("monday").await.unwrap().is_some(), "the claim should have expired");
        assert!(late.claim(&"x".repeat(257)).await.is_err());
    });
}

/// Instances have different settings during a rollout.
#[test]
fn a_shorter_ttl_ends_no_lease_and_no_claim_of_others() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let lease = |seconds| {
            let builder = Lease::builder(&client.another().leases(), "work");
            builder.ttl(Duration::from_secs(seconds)).build(&rt).unwrap()
        };
        let once = |seconds| {
            let builder = Once::builder(&client.another().leases(), "reports");
            builder.ttl(Duration::from_secs(seconds)).build(&rt).unwrap()
        };
        let held = lease(300).acquire().await.unwrap();
        assert!(once(86_400).claim("monday").await.unwrap().is_some());
        let (shorter, late) = (lease(10), once(10));
        for _ in 0..15 {
            assert!(shorter.try_acquire().await.unwrap().is_none());
            assert!(late.claim("monday").await.unwrap().is_none());
            rt.sleep(Duration::from_secs(1)).await;
        }
        assert!(held.is_valid());
        held.release().await;
        rt.sleep(ms(50)).await;
    });
}

#[test]
fn a_dead_holder_keeps_a_lease_for_its_ttl_after_the_clock_went_back() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let now = rt.wall_clock().duration_since(UNIX_EPOCH).unwrap().as_millis();
        let entry = format!("7 {} dead 5000", now + 3_600_000);
        client.redis.call(&[b"SET", b"mtaio:lease:work", entry.as_bytes(), b"PX", b"90000000"]);
        let (other, start) = (lease(&rt, &client), rt.now());
        let held = other.acquire().await.unwrap();
        let took = rt.now() - start;
        assert!(took >= Duration::from_secs(5) && took < Duration::from_secs(7), "{took:?}");
        held.release().await;
        rt.sleep(ms(50)).await;
    });
}

/// The server granted the lease to one of two calls, both of which failed.
#[test]
fn a_lease_whose_reply_was_lost_goes_to_the_next_callers() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let lease = lease(&rt, &client);
        client.set(Condition::Unheard);
        let (one, other) = join(lease.try_acquire(), lease.try_acquire()).await;
        assert!(one.is_err() && other.is_err());
        client.set(Condition::Well);
        let mut held = lease.try_acquire().await.unwrap();
        if held.is_none() {
            held = lease.try_acquire().await.unwrap();
        }
        held.unwrap().release().await;
        rt.sleep(ms(50)).await;
    });
}

/// The instances' writes, as seen by a store that doesn't check fencing tokens.
struct Ledger {
    /// The fencing tokens of all leaders, in the order of their first steps.
    leaders: Vec<u64>,
    steps: u64,
    /// After a failover, there may be two leaders until this time.
    forgetful_until: Instant,
}

#[derive(Clone)]
struct Service {
    net: Net,
    ledger: Arc<Mutex<Ledger>>,
}

impl Service {
    fn start(&self, name: &str) -> Process {
        let process = Freezer::wrap(self.net.host(name).restart());
        let host = process.rt.clone();
        let connect = async move |to: Address| host.connect(&to.to_string()).await;
        let builder = RedisNode::builder(Endpoint::new("redis", 6379));
        let builder = builder.timeout(ms(200)).connect_timeout(ms(200));
        let node = builder.build(&process, connect).unwrap();
        let leader = Lease::builder(&node, "work").ttl(TTL).timeout(ms(400));
        let leader = leader.build(&process).unwrap();
        let (own, ledger) = (process.clone(), Arc::clone(&self.ledger));
        let work = async move |fence| {
            let is_known = |ledger: &Ledger| ledger.leaders.contains(&fence);
            {
                let mut ledger = ledger.lock().unwrap();
                assert!(!is_known(&ledger), "two leaders have the fencing token {fence}");
                assert!(
                    ledger.leaders.iter().all(|other| *other < fence),
                    "fencing token {fence} should exceed all earlier ones"
                );
                ledger.leaders.push(fence);
            }
            loop {
                {
                    let mut ledger = ledger.lock().unwrap();
                    let is_last = ledger.leaders.last() == Some(&fence);
                    assert!(
                        is_last || own.now() < ledger.forgetful_until,
                        "a former leader is still working"
                    );
                    ledger.steps += 1;
                }
                own.sleep(ms(10)).await;
            }
        };
        let (own, stop) = (process.clone(), CancellationToken::new());
        process
            .spawn(async move {
                let mut task = leader.leading::<_, std::io::Error>(&stop, work);
                let _supervisor = (own, task().await);
            })
            .detach();
        process
    }

    fn ledger<T>(&self, look: impl FnOnce(&mut Ledger) -> T) -> T {
        look(&mut self.ledger.lock().unwrap())
    }
}

/// Only the latest leader takes steps, even after a freeze. Only a failover can briefly produce two leaders, and
/// the newer one has the higher fencing token.
#[test]
fn the_last_leader_keeps_working_under_faults() {
    const NAMES: [&str; 4] = ["a", "b", "c", "d"];

    let changes = AtomicU32::new(0);
    let explore = Explore::new().seeds(0..40).max_polls(10_000_000);
    let counted = &changes;
    Sim::explore(explore, |rt| async move {
        let net = Net::new(&rt);
        net.set_all_links(Link::new().latency(ms(1)).partial_io(0.1));
        let mut redis = Redis::new(&rt);
        redis.listen(&net.host("redis"), 6379).unwrap();
        let ledger = Ledger { leaders: Vec::new(), steps: 0, forgetful_until: Instant::ZERO };
        let ledger = Arc::new(Mutex::new(ledger));
        let service = Service { net: net.clone(), ledger };
        let mut processes = NAMES.map(|name| service.start(name));
        for _ in 0..8 {
            rt.sleep(ms(rt.entropy() % 2_000)).await;
            let (who, time) = (rt.entropy() as usize % 4, ms(rt.entropy() % 3_000));
            match rt.entropy() % 4 {
                0 => {
                    net.partition([NAMES[who]], ["redis"]);
                    rt.sleep(time).await;
                    net.heal();
                }
                1 => {
                    processes[who].freeze();
                    rt.sleep(time).await;
                    processes[who].thaw();
                }
                2 => processes[who] = service.start(NAMES[who]),
                _ => {
                    // The new primary has not received the last writes.
                    let held = redis.call(&[b"GET", b"mtaio:lease:work"]);
                    rt.sleep(time / 10).await;
                    redis = Redis::new(&rt);
                    if let Reply::Bulk(held) = held {
                        redis.call(&[b"SET", b"mtaio:lease:work", &held, b"PX", b"86400000"]);
                    }
                    let server = net.host("redis").restart();
                    redis.listen(&server, 6379).unwrap();
                    service.ledger(|ledger| ledger.forgetful_until = rt.now() + TTL);
                }
            }
        }
        rt.sleep(3 * TTL).await;
        let before = service.ledger(|ledger| ledger.steps);
        rt.sleep(TTL).await;
        let (steps, leaders) = service.ledger(|ledger| (ledger.steps, ledger.leaders.len()));
        assert!(steps > before + 80, "a leader should keep working");
        counted.fetch_add(leaders as u32 - 1, Ordering::Relaxed);
        processes.iter().for_each(|process| process.rt.crash());
    });
    let changes = changes.load(Ordering::Relaxed);
    println!("{changes} changes of the leader");
    assert!(u64::from(changes) > rounds(40), "too few leader changes: {changes}");
}

/// A supervisor restarts the task when it fails, but not when another instance is the leader.
#[test]
fn a_supervised_task_runs_in_one_instance() {
    explore(|rt| async move {
        let client = Client::new(&rt);
        let works = [(); 2].map(|()| Arc::new(AtomicU32::new(0)));
        let services = works.each_ref().map(|work| {
            let (stop, own) = (CancellationToken::new(), client.another());
            let tasks = Supervisor::new(&rt, &stop);
            let (counted, rt, watched) = (Arc::clone(work), rt.clone(), stop.clone());
            let job = async move |_fence| {
                counted.fetch_add(1, Ordering::Relaxed);
                if counted.load(Ordering::Relaxed) == 1 {
                    return Err("the first run fails");
                }
                watched.run_until_cancelled(std::future::pending::<()>()).await;
                Ok(())
            };
            tasks.try_spawn("work", lease(&rt, &own).leading(&stop, job));
            (tasks, own)
        });
        rt.sleep(Duration::from_secs(20)).await;
        let counts = || works.each_ref().map(|work| work.load(Ordering::Relaxed));
        let [(first, first_client), (second, second_client)] = services;
        let is_first = first.stats().tasks[0].restarts > 0 && counts()[0] > 1;
        let ((leader, cut), waiting) = if is_first {
            ((first, first_client), second)
        } else {
            ((second, second_client), first)
        };
        let restarts = leader.stats().tasks[0].restarts;
        assert!(counts().iter().sum::<u32>() <= 4 && restarts == 1, "{:?}", counts());

        // It loses the lease for a minute, which doesn't count as a failure.
        cut.set(Condition::Gone);
        rt.sleep(Duration::from_mins(1)).await;
        assert_eq!(leader.stats().tasks[0].restarts, 1);
        assert!(
            counts().iter().all(|count| *count >= 1),
            "the other instance should take over: {:?}",
            counts()
        );
        cut.set(Condition::Well);

        // Both the waiting instance and the leader stop immediately.
        let begin = rt.now();
        for service in [leader, waiting] {
            service.shutdown(Duration::from_secs(10)).await.unwrap();
        }
        assert!(rt.now() - begin < Duration::from_secs(1), "{:?}", rt.now() - begin);
        rt.sleep(Duration::from_secs(2)).await;
    });
}
