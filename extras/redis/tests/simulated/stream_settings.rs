//! Stream settings, and what operators see.

use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::monitor::{Page, Registry};
use mtaio::pipeline::{Failure, Outcome, Source};
use mtaio::queue::Overflow;
use mtaio::time::Backoff;
use mtaio_redis::stream::{Consumer, Publisher, Start};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::streams::{node, orders, publish, start};

#[test]
fn mistakes_are_refused_early() {
    Sim::run(0, |rt| async move {
        let (net, _redis) = start(&rt);
        let node = node(&rt, &net.host("a"));
        let named = |stream: &str, group: &str| Consumer::builder(&node, stream, group);
        let builder = || named("orders", "billing");
        let (long, hour) = ("x".repeat(513), Duration::from_hours(1));
        for (refused, text) in [
            (named("", "a").build(&rt).err(), "invalid `stream`: \"\", expected 1 to 512 bytes"),
            (named("a", &long).build(&rt).err(), "expected 1 to 512 bytes"),
            (named("a}b", "a").build(&rt).err(), "invalid `stream`: \"a}b\", expected a name with"),
            (
                builder().lease(ms(999)).build(&rt).err(),
                "invalid `lease`: 999ms, expected 1 s to 1 h",
            ),
            (builder().lease(hour + ms(1)).build(&rt).err(), "expected 1 s to 1 h"),
            (builder().max_attempts(0).build(&rt).err(), "invalid `max_attempts`: 0, expected 1"),
            (builder().max_retrying(0).build(&rt).err(), "invalid `max_retrying`: 0, expected 1"),
            (builder().max_dead(0).build(&rt).err(), "invalid `max_dead`: 0, expected 1 or more"),
            (
                builder().poll_interval(Duration::ZERO).build(&rt).err(),
                "invalid `poll_interval`: 0ns, expected 1 ms to 1 h",
            ),
            (
                builder().backoff(Backoff::constant(ms(1)).with_factor(0)).build(&rt).err(),
                "invalid `factor`: 0, expected 1 or more",
            ),
            (
                builder().start(Start::After("yesterday".to_owned())).build(&rt).err(),
                "invalid `start`: \"yesterday\", expected an id such as `1766304000000-0`",
            ),
            (
                Publisher::new(&node, "", Overflow::Error(1)).err(),
                "invalid `stream`: \"\", expected 1 to 512 bytes",
            ),
            (
                Publisher::new(&node, "a", Overflow::Error(0)).err(),
                "invalid `overflow`: Error(0), expected `Error` or `DropOldest`, with a capacity of 1",
            ),
            (Publisher::new(&node, "a", Overflow::DropOldest(0)).err(), "DropOldest(0), expected"),
            (Publisher::new(&node, "a", Overflow::DropNewest(9)).err(), "DropNewest(9), expected"),
            (Publisher::new(&node, "a", Overflow::Block(9)).err(), "Block(9), expected"),
            (Publisher::new(&node, "a", Overflow::Latest).err(), "Latest, expected"),
        ] {
            let refused = refused.expect("the setting should be rejected").to_string();
            assert!(refused.contains(text), "{refused}");
        }
        for (stream, dead) in [
            ("orders", "{orders}:billing:dead"),
            ("{eu}:orders", "{eu}:orders:billing:dead"),
            ("{orders", "{{orders}:billing:dead"),
        ] {
            let orders = named(stream, "billing").build(&rt).unwrap();
            assert_eq!(orders.dead_letters(), dead);
        }
    });
}

#[test]
fn dead_letters_and_lost_entries_need_attention() {
    Sim::run(0, |rt| async move {
        let (net, redis) = start(&rt);
        let orders = orders(&node(&rt, &net.host("a"))).build(&rt).unwrap();
        let (registry, watched) = (Registry::new(), orders.clone());
        registry.watch("orders", move || watched.stats()).unwrap();
        let page = Page::new(&rt, "shop", &registry);
        let problems = || page.problems().iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(problems(), [""; 0]);

        // Another instance dies while holding an entry, and the stream is trimmed.
        publish(&redis, 1, 1);
        redis.call(&[b"XGROUP", b"CREATE", b"orders", b"billing", b"0"]);
        let read = [&b"XREADGROUP"[..], b"GROUP", b"billing", b"gone", b"STREAMS", b"orders", b">"];
        redis.call(&read);
        redis.call(&[b"XTRIM", b"orders", b"MAXLEN", b"0"]);
        rt.sleep(Duration::from_secs(2)).await;
        publish(&redis, 1, 2);
        let (entry, receipt) = orders.take().await.unwrap().unwrap();
        assert_eq!(entry.text("number"), Ok("2"));
        let given_up = Outcome::GiveUp(Failure::new("it is malformed"));
        orders.settle(&receipt, &given_up).await.unwrap();
        rt.sleep(Duration::from_secs(1)).await;
        let mut problems = problems();
        problems.sort();
        let lost = "orders is trimmed before its entries are finished: 1";
        assert_eq!(problems, ["orders has dead letters: 1", lost]);
    });
}
