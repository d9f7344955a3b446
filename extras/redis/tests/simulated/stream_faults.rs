//! Stream entries when the server or the group fails mid-processing.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::pipeline::{Parallel, pipeline};
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_redis::stream::{ConsumerBuilder, Entry, Start};
use mtaio_runtime::Runtime;
use mtaio_sim::net::Host;
use mtaio_sim::redis::Reply;
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

use super::streams::{node, orders, publish, start};

const LONG: Duration = Duration::from_mins(10);

/// Serves the stream in a task on `host` until `stop`, calling `work` for one entry at a time.
fn serve<F, Fut>(host: &Host, orders: ConsumerBuilder, stop: &CancellationToken, work: F)
where
    F: Fn(Entry) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Result<(), String>> + Send + 'static,
{
    let (rt, stop) = (host.clone(), stop.clone());
    let orders = orders.build(host).unwrap();
    let serving = host.spawn(async move {
        let work = move |entry: Entry| work(entry);
        let billing = pipeline::<String>().map_async(Parallel::unordered(1), work).skip(|_| true);
        billing.build().unwrap().serve(&rt, &orders).until(&stop).await
    });
    serving.detach();
}

/// The dead letter can't be written, as its key holds something else.
#[test]
fn an_entry_whose_outcome_is_rejected_is_not_retried_immediately() {
    Sim::run(0, |rt| async move {
        let (net, redis) = start(&rt);
        redis.call(&[b"SET", b"{orders}:billing:dead", b"a string"]);
        publish(&redis, 1, 1);
        let (host, starts) = (net.host("a"), Arc::<AtomicU64>::default());
        let (counted, stop) = (Arc::clone(&starts), CancellationToken::new());
        serve(&host, orders(&node(&host, &host)).lease(LONG), &stop, move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            std::future::ready(Err("malformed".to_owned()))
        });
        rt.sleep(Duration::from_mins(1)).await;
        assert_eq!(starts.load(Ordering::Relaxed), 1);
        stop.cancel();
    });
}

/// After a failover, the group may have forgotten which consumer owns an entry.
#[test]
fn work_ends_when_another_consumer_gets_its_entry() {
    Sim::run(0, |rt| async move {
        let (net, redis) = start(&rt);
        let id = publish(&redis, 1, 1);
        let (running, stop) = (Arc::new(Mutex::new(Vec::new())), CancellationToken::new());
        for name in ["a", "b"] {
            let (host, running) = (net.host(name), Arc::clone(&running));
            let clock = host.clone();
            serve(&host, orders(&node(&host, &host)), &stop, move |_| {
                let (clock, running) = (clock.clone(), Arc::clone(&running));
                async move {
                    for _ in 0..300 {
                        running.lock().unwrap().push((name, clock.now()));
                        clock.sleep(ms(100)).await;
                    }
                    Ok(())
                }
            });
            if name == "a" {
                // It owns the entry. The server forgets that, and redelivers the entry after a while.
                rt.sleep(Duration::from_secs(1)).await;
                redis.call(&[b"XACK", b"orders", b"billing", id.as_bytes()]);
                rt.sleep(Duration::from_secs(2)).await;
                redis.call(&[b"XGROUP", b"SETID", b"orders", b"billing", b"0"]);
            }
        }
        rt.sleep(Duration::from_secs(20)).await;
        let running = running.lock().unwrap();
        let last = |of| running.iter().rev().find(|(name, _)| *name == of).map(|(_, at)| *at);
        let both = [last("a"), last("b")].map(|at| at.unwrap());
        let gap = both[0].max(both[1]) - both[0].min(both[1]);
        assert!(gap > Duration::from_secs(10), "both consumers kept working on the entry");
        stop.cancel();
    });
}

#[test]
fn entries_published_after_a_restart_without_data_are_not_missed() {
    Sim::run(0, |rt| async move {
        let (net, redis) = start(&rt);
        publish(&redis, 0, 0);
        let (host, seen) = (net.host("a"), Arc::<Mutex<Vec<String>>>::default());
        let (noted, stop) = (Arc::clone(&seen), CancellationToken::new());
        serve(&host, orders(&node(&host, &host)).start(Start::Next), &stop, move |entry| {
            noted.lock().unwrap().push(entry.text("number").unwrap().to_owned());
            std::future::ready(Ok(()))
        });
        rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(
            *seen.lock().unwrap(),
            Vec::<String>::new(),
            "an old entry should not be delivered"
        );
        redis.call(&[b"FLUSHALL"]);
        publish(&redis, 1, 1);
        rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(*seen.lock().unwrap(), ["1"]);
        stop.cancel();
    });
}

/// Its fields stay on the server, since they may be the reason that no consumer could read it in
/// time.
#[test]
fn an_entry_with_too_many_deliveries_becomes_a_dead_letter_with_its_fields() {
    Sim::run(0, |rt| async move {
        let (net, redis) = start(&rt);
        let id = publish(&redis, 7, 7);
        redis.call(&[b"XGROUP", b"CREATE", b"orders", b"billing", b"0"]);
        let take: [&[u8]; 7] =
            [b"XREADGROUP", b"GROUP", b"billing", b"gone", b"STREAMS", b"orders", b">"];
        redis.call(&take);
        let (host, stop) = (net.host("a"), CancellationToken::new());
        serve(&host, orders(&node(&host, &host)).max_attempts(1), &stop, |_| {
            std::future::ready(Err("it was in work too often before".to_owned()))
        });
        rt.sleep(Duration::from_secs(5)).await;
        let letters = redis.call(&[b"XRANGE", b"{orders}:billing:dead", b"-", b"+"]);
        let Reply::Array(letters) = letters else { panic!("{letters:?}") };
        let [Reply::Array(letter)] = &letters[..] else { panic!("{letters:?}") };
        let Reply::Array(fields) = &letter[1] else { panic!("{letter:?}") };
        let field = |name: &str| {
            let at = fields.iter().position(|field| *field == Reply::Bulk(name.into()));
            at.map(|at| fields[at + 1].clone())
        };
        assert_eq!(field("dead:id"), Some(Reply::Bulk(id.into())));
        let error = Reply::Bulk("no attempt is left, and the last one has no result".into());
        assert_eq!(field("dead:error"), Some(error));
        assert_eq!(field("customer"), Some(Reply::Bulk("7".into())));
        stop.cancel();
    });
}

#[test]
fn a_dead_letter_knows_its_first_id() {
    let entry = Entry::new("9-0", [("customer", "7")]);
    assert_eq!((entry.id(), entry.original_id()), ("9-0", "9-0"));
    let fields = [("dead:id", "9-0"), ("dead:id", "5-0"), ("customer", "7")];
    assert_eq!(Entry::new("12-0", fields).original_id(), "5-0");
}

#[path = "../common/publishers.rs"]
mod publishers;
#[path = "../common/streams.rs"]
mod shared;

#[test]
fn full_streams_follow_their_overflow() {
    Sim::explore(Explore::new().seeds(0..5), |rt| async move {
        let (net, _redis) = start(&rt);
        let host = net.host("a");
        publishers::full_streams_follow_their_overflow(&host, &node(&host, &host)).await;
    });
}

#[test]
fn dead_letters_can_be_retried() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let (net, _redis) = start(&rt);
        let host = net.host("a");
        shared::dead_letters_are_repeated(&host, &node(&host, &host)).await;
    });
}

#[test]
fn each_instance_gets_some_of_the_entries() {
    Sim::explore(Explore::new().seeds(0..3), |rt| async move {
        let (net, _redis) = start(&rt);
        let host = net.host("a");
        let (one, other) = (node(&host, &host), node(&host, &host));
        let finished = shared::entries_are_shared(&host, &one, &other).await;
        assert!(finished.iter().all(|count| *count > 0), "{finished:?}");
    });
}

#[test]
fn work_that_is_longer_than_the_lease_is_not_started_twice() {
    Sim::run(0, |rt| async move {
        let (net, redis) = start(&rt);
        publish(&redis, 1, 1);
        let (starts, stop) = (Arc::<AtomicU64>::default(), CancellationToken::new());
        for name in ["a", "b"] {
            let (host, starts) = (net.host(name), Arc::clone(&starts));
            let clock = host.clone();
            serve(&host, orders(&node(&host, &host)), &stop, move |_| {
                starts.fetch_add(1, Ordering::Relaxed);
                let clock = clock.clone();
                async move {
                    clock.sleep(ms(3_500)).await;
                    Ok(())
                }
            });
        }
        rt.sleep(Duration::from_secs(6)).await;
        assert_eq!(starts.load(Ordering::Relaxed), 1);
        stop.cancel();
    });
}
