//! Several instances share a stream's entries while being killed, frozen and partitioned.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::pipeline::{Parallel, pipeline};
use mtaio::time::Backoff;
use mtaio::{CancellationToken, Instant, RuntimeExt};
use mtaio_redis::stream::{Consumer, ConsumerBuilder, Entry};
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_runtime::Runtime;
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

use super::frozen::{Freezer, Process};
use super::limit_client::survive_cancellation;
use crate::common::rounds;

const LEASE: Duration = Duration::from_secs(1);

pub(crate) fn start(rt: &Sim) -> (Net, Redis) {
    let (net, redis) = (Net::new(rt), Redis::new(rt));
    net.set_all_links(Link::new().latency(ms(1)).partial_io(0.1));
    redis.listen(&net.host("redis"), 6379).unwrap();
    (net, redis)
}

pub(crate) fn node<R: Runtime>(rt: &R, host: &Host) -> RedisNode {
    let host = host.clone();
    let connect = async move |to: Address| host.connect(&to.to_string()).await;
    let builder = RedisNode::builder(Endpoint::new("redis", 6379));
    builder.timeout(ms(200)).connect_timeout(ms(200)).build(rt, connect).unwrap()
}

pub(crate) fn orders(node: &RedisNode) -> ConsumerBuilder {
    let backoff = Backoff::exponential(ms(20)).with_max(ms(1_500));
    Consumer::builder(node, "orders", "billing").lease(LEASE).backoff(backoff)
}

pub(crate) fn publish(redis: &Redis, customer: u64, number: u64) -> String {
    let [customer, number] = [customer, number].map(|number| number.to_string());
    let id = redis.call(&[
        b"XADD",
        b"orders",
        b"*",
        b"customer",
        customer.as_bytes(),
        b"number",
        number.as_bytes(),
    ]);
    let Reply::Bulk(id) = id else { panic!("{id:?}") };
    String::from_utf8(id).unwrap()
}

fn count(redis: &Redis, command: &[&[u8]]) -> i64 {
    match redis.call(command) {
        Reply::Integer(count) => count,
        Reply::Array(parts) => match parts.first() {
            Some(Reply::Integer(count)) => *count,
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

fn pending(redis: &Redis) -> i64 {
    count(redis, &[b"XPENDING", b"orders", b"billing"])
}

/// A database that records what the instances do, and rejects nothing.
#[derive(Default)]
struct Ledger {
    /// The latest attempt of each entry.
    started: BTreeMap<String, u64>,
    starts: u64,
    /// For each entry, which instances finished it and when.
    done: BTreeMap<String, Vec<(usize, Instant)>>,
    /// The faults, each with its instance and its time.
    faults: Vec<(usize, Instant)>,
    /// The most recent first attempt, per customer and instance.
    last: BTreeMap<(u64, u64), u64>,
    /// The number of instances, including replaced ones.
    instances: u64,
}

#[derive(Clone)]
struct World {
    net: Net,
    ledger: Arc<Mutex<Ledger>>,
}

const NAMES: [&str; 3] = ["a", "b", "c"];

impl World {
    fn with<T>(&self, look: impl FnOnce(&mut Ledger) -> T) -> T {
        look(&mut self.ledger.lock().unwrap())
    }

    /// Starts an instance, replacing the previous one with this name.
    fn start(&self, who: usize) -> Process {
        let process = Freezer::wrap(self.net.host(NAMES[who]).restart());
        let node = node(&process, &process.rt);
        let orders = orders(&node).build(&process).unwrap();
        let (own, world) = (process.clone(), self.clone());
        let instance = self.with(|ledger| {
            ledger.instances += 1;
            ledger.instances
        });
        let work = async move |entry: Entry| world.work(&own, who, instance, &entry).await;
        let customer = |entry: &Entry| entry.parse::<u64>("customer").unwrap();
        let own = process.clone();
        process
            .spawn(async move {
                let billing = pipeline::<String>().map_async(Parallel::by_key(4, customer), work);
                let billing = billing.build().unwrap();
                let report = billing.serve(&own, &orders).await;
                panic!("the run ended unexpectedly: {report:?}");
            })
            .detach();
        process
    }

    async fn work(
        &self,
        rt: &Process,
        who: usize,
        instance: u64,
        entry: &Entry,
    ) -> Result<(), String> {
        let customer = entry.parse("customer").map_err(|error| error.to_string())?;
        let number = entry.parse("number").map_err(|error| error.to_string())?;
        let start = self.with(|ledger| {
            ledger.starts += 1;
            ledger.started.insert(entry.id().to_owned(), ledger.starts);
            if entry.attempt() == 1 {
                let last = ledger.last.insert((instance, customer), number);
                assert!(last < Some(number), "entry {number} came after {last:?}");
            }
            ledger.starts
        });
        for _ in 0..rt.entropy() % 30 {
            rt.sleep(ms(20)).await;
            // No instance works on an entry that another one owns.
            self.with(|ledger| {
                assert_eq!(ledger.started[entry.id()], start, "{who} no longer owns the entry");
            });
        }
        if rt.entropy().is_multiple_of(10) {
            return Err("busy".to_owned());
        }
        self.with(|ledger| {
            ledger.done.entry(entry.id().to_owned()).or_default().push((who, rt.now()));
        });
        Ok(())
    }
}

/// Each entry is processed once, unless its instance could not acknowledge it because it was killed, frozen or
/// partitioned at the time.
#[test]
fn every_entry_is_processed_under_faults() {
    let repeated = &AtomicU64::new(0);
    let taken_over = &AtomicU64::new(0);
    let explore = Explore::new().seeds(0..40).max_polls(10_000_000);
    Sim::explore(explore, |rt| async move {
        let (net, redis) = start(&rt);
        let world = World { net: net.clone(), ledger: Arc::default() };
        let mut processes = [0, 1, 2].map(|who| world.start(who));
        let mut ids = Vec::new();
        for round in 0..8 {
            ids.extend((0..12).map(|n| publish(&redis, n % 5, 100 * round + n)));
            rt.sleep(ms(rt.entropy() % 500)).await;
            let (who, time) = (rt.entropy() as usize % 3, ms(rt.entropy() % 3_000));
            let note = || world.with(|ledger| ledger.faults.push((who, rt.now())));
            note();
            match rt.entropy() % 3 {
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
                _ => processes[who] = world.start(who),
            }
            note();
        }
        let end = rt.now() + Duration::from_mins(1);
        while world.with(|ledger| ledger.done.len()) < ids.len() || pending(&redis) > 0 {
            assert!(rt.now() < end, "{} are pending", pending(&redis));
            rt.sleep(ms(100)).await;
        }
        world.with(|ledger| {
            for (id, done) in &ledger.done {
                for (who, at) in &done[..done.len() - 1] {
                    let near = |(other, fault): &(usize, Instant)| {
                        other == who && *fault + 2 * LEASE > *at && *at + LEASE > *fault
                    };
                    assert!(
                        ledger.faults.iter().any(near),
                        "{id} was redelivered without a fault: {done:?}"
                    );
                    repeated.fetch_add(1, Ordering::Relaxed);
                }
            }
            let more = ledger.starts - ledger.done.len() as u64;
            taken_over.fetch_add(more, Ordering::Relaxed);
        });
        processes.iter().for_each(|process| process.rt.crash());
    });
    let [repeated, taken_over] = [repeated, taken_over].map(|count| count.load(Ordering::Relaxed));
    println!("{taken_over} more starts than entries, {repeated} entries done again");
    assert!(taken_over > rounds(40), "too few entries were taken over");
    assert!(repeated < taken_over / 4, "{repeated} duplicates in {taken_over} takeovers");
}

#[test]
fn a_stop_hands_entries_to_other_consumers_quickly() {
    Sim::explore(Explore::new().seeds(0..20), |rt| async move {
        let (net, redis) = start(&rt);
        for number in 0..4 {
            publish(&redis, number, number);
        }
        let serve = async |host: &str, work: Duration, stop: &CancellationToken| {
            let host = net.host(host);
            let orders = orders(&node(&host, &host)).lease(Duration::from_mins(10));
            let orders = orders.build(&host).unwrap();
            let own = host.clone();
            let done = async move |entry: Entry| {
                assert_eq!(entry.attempt(), 1, "a shutdown should not count as an attempt");
                own.sleep(work).await;
                Ok::<_, String>(())
            };
            let billing = pipeline::<String>().map_async(Parallel::unordered(4), done);
            let billing = billing.build().unwrap();
            billing.serve(&host, &orders).until(stop).drain_within(ms(50)).await
        };
        let stop = CancellationToken::new();
        let (stopping, clock) = (stop.clone(), rt.clone());
        let stopper = rt.spawn(async move {
            clock.sleep(ms(100)).await;
            stopping.cancel();
        });
        let report = serve("a", Duration::from_hours(1), &stop).await;
        stopper.await.unwrap();
        assert_eq!((report.taken, report.given_back), (4, 4), "{report:?}");

        let (stop, began) = (CancellationToken::new(), rt.now());
        let (stopping, clock, server) = (stop.clone(), rt.clone(), redis.clone());
        let watcher = rt.spawn(async move {
            while pending(&server) > 0 {
                clock.sleep(ms(10)).await;
            }
            stopping.cancel();
        });
        let report = serve("b", ms(10), &stop).await;
        watcher.await.unwrap();
        assert_eq!(report.finished, 4, "{report:?}");
        assert!(rt.now() - began < ms(1_500), "{:?}", rt.now() - began);
    });
}

/// A dropped run releases its entries, including those still in transit to it.
#[test]
fn a_dropped_run_keeps_no_entry() {
    survive_cancellation(|rt| async move {
        let (net, redis) = start(&rt);
        (0..4).for_each(|number| drop(publish(&redis, number, number)));
        let (stop, done) = (CancellationToken::new(), Arc::<Mutex<BTreeSet<String>>>::default());
        let serve = |name: &'static str| {
            let (host, stop, done) = (net.host(name), stop.clone(), Arc::clone(&done));
            // No instance has to wait for a lease to expire.
            let orders = orders(&node(&host, &host)).lease(Duration::from_hours(1));
            let orders = orders.build(&host).unwrap();
            rt.spawn_named(name, async move {
                let clock = host.clone();
                let work = async move |entry: Entry| {
                    clock.sleep(ms(3)).await;
                    done.lock().unwrap().insert(entry.id().to_owned());
                    Ok::<_, String>(())
                };
                let billing = pipeline::<String>().map_async(Parallel::unordered(2), work);
                let billing = billing.build().unwrap();
                let report = billing.serve(&host, &orders).until(&stop).await;
                assert!(report.error.is_none(), "{report:?}");
            })
        };
        let (worker, other) = (serve("worker"), serve("other"));
        let end = rt.now() + Duration::from_secs(10);
        while done.lock().unwrap().len() < 4 || pending(&redis) > 0 {
            assert!(rt.now() < end, "timed out with entries left");
            rt.sleep(ms(20)).await;
        }
        stop.cancel();
        drop(worker.await);
        other.await.expect("other calls should be unaffected");
    });
}

/// A downstream outage fills neither memory nor the dead-letter stream: the stream is the buffer.
#[test]
fn no_new_entries_are_taken_while_many_wait_for_their_next_attempt() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let (net, redis) = start(&rt);
        (0..40).for_each(|number| drop(publish(&redis, number, number)));
        let host = net.host("a");
        let backoff = Backoff::constant(Duration::from_secs(20));
        let orders = orders(&node(&host, &host)).backoff(backoff).max_retrying(10);
        let orders = orders.build(&host).unwrap();
        let (stop, is_well) = (CancellationToken::new(), Arc::<AtomicBool>::default());
        let (seen, told, own) = (orders.clone(), Arc::clone(&is_well), stop.clone());
        let running = host.clone().spawn(async move {
            let work = async move |_: Entry| {
                if told.load(Ordering::Relaxed) { Ok(()) } else { Err("it is down") }
            };
            let billing = pipeline::<String>().map_async(Parallel::unordered(4), work);
            let billing = billing.build().unwrap();
            billing.serve(&host, &orders).until(&own).await
        });
        rt.sleep(Duration::from_secs(10)).await;
        let stats = seen.stats();
        assert!((10..=14).contains(&stats.retrying), "{stats:?}");
        // Backoffs longer than the lease are honored.
        assert_eq!((stats.failed, pending(&redis)), (stats.retrying as u64, stats.retrying as i64));
        is_well.store(true, Ordering::Relaxed);
        rt.sleep(Duration::from_secs(15)).await;
        assert_eq!((seen.stats().finished, pending(&redis)), (40, 0), "{:?}", seen.stats());
        stop.cancel();
        assert_eq!(running.await.unwrap().finished, 40);
    });
}
