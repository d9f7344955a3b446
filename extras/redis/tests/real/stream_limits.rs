//! Streams on a server that trims, is full, or temporarily rejects the consumer.

use futures_util::future::join;
use mtaio::CancellationToken;
use mtaio::pipeline::{Failure, Outcome, Source, pipeline};
use mtaio::queue::Overflow;
use mtaio_redis::stream::{Consumer, Entry, Publisher};
use mtaio_test::redis::Server;

use crate::common::ServerExt;
use crate::common::hosts::{On, on_tokio_and_smol};
use crate::full::fill;

on_tokio_and_smol!(
    entries_that_are_trimmed_unread_are_counted_once,
    any_length_is_accepted_and_a_full_server_stores_dead_letters,
    a_refused_login_or_command_does_not_end_the_run,
    large_entries_come_in_smaller_batches,
);

fn consumer(on: &On, server: &Server, group: &str) -> Consumer {
    Consumer::builder(&on.node(server), "orders", group).build(&on.rt).expect("valid settings")
}

async fn finish_one(orders: &Consumer) {
    let (_, receipt) =
        orders.take().await.expect("`take` should succeed").expect("expected an entry");
    orders.settle(&receipt, &Outcome::Finish).await.expect("`settle` should succeed");
}

async fn entries_that_are_trimmed_unread_are_counted_once(on: On) {
    let server = Server::start();
    let publish_and_trim = |count: usize, keep: usize| {
        server.say_all(&vec!["XADD orders * number 1"; count]);
        server.say(&format!("XTRIM orders MAXLEN {keep}"));
    };
    server.say("XGROUP CREATE orders billing 0 MKSTREAM");
    let (one, other) = (consumer(&on, &server, "billing"), consumer(&on, &server, "billing"));
    publish_and_trim(30, 2);
    finish_one(&one).await;
    finish_one(&other).await;
    assert_eq!((one.stats().trimmed, other.stats().trimmed), (28, 0));

    publish_and_trim(10, 1);
    finish_one(&other).await;
    // Trimming entries that were read loses nothing.
    publish_and_trim(1, 1);
    finish_one(&one).await;
    assert_eq!((one.stats().trimmed, other.stats().trimmed), (28, 9));

    let late = consumer(&on, &server, "shipping");
    finish_one(&late).await;
    assert_eq!(
        late.stats().trimmed,
        0,
        "entries trimmed before the group existed should not count"
    );
}

async fn any_length_is_accepted_and_a_full_server_stores_dead_letters(on: On) {
    let server = Server::start();
    let node = on.node(&server);
    let publisher =
        Publisher::new(&node, "orders", Overflow::Error(usize::MAX)).expect("valid settings");
    let orders = Consumer::builder(&node, "orders", "billing").max_dead(u64::MAX);
    let orders = orders.build(&on.rt).expect("valid settings");
    for _ in 0..3 {
        publisher.publish([("number", "1")]).await.expect("`publish` should succeed");
    }
    finish_one(&orders).await;
    fill(&server);
    finish_one(&orders).await;
    let (_, receipt) =
        orders.take().await.expect("`take` should succeed").expect("expected an entry");
    orders
        .settle(&receipt, &Outcome::GiveUp(Failure::new("malformed")))
        .await
        .expect("`settle` should succeed");
    assert_eq!(orders.dead(None, 10).await.expect("`dead` should succeed").len(), 1);
}

async fn a_refused_login_or_command_does_not_end_the_run(on: On) {
    let server = Server::start();
    server.say("ACL SETUSER app on >old ~* &* +@all -@dangerous");
    let node = on.node_at(server.endpoint().with_login("app", "new"));
    let orders =
        Consumer::builder(&node, "orders", "billing").build(&on.rt).expect("valid settings");
    let stop = CancellationToken::new();
    let operator = async {
        for (done, (fault, fix)) in
            (1..).zip([("on", ">new"), ("-evalsha", "+evalsha"), ("-xreadgroup", "+xreadgroup")])
        {
            server.say(&format!("ACL SETUSER app {fault}"));
            server.say("XADD orders * number 1");
            let errors = orders.stats().errors;
            on.until("nothing fails", async || orders.stats().errors > errors + 1).await;
            server.say(&format!("ACL SETUSER app {fix}"));
            on.until("it doesn't recover", async || orders.stats().finished == done).await;
        }
        on.until("it doesn't warn", async || orders.stats().is_eviction_unknown).await;
        stop.cancel();
    };
    let serving = async {
        let same = pipeline::<String>().map(|entry: Entry| entry).build().expect("valid settings");
        same.serve(&on.rt, &orders)
            .until(&stop)
            .await
            .into_result()
            .expect("the run should succeed")
            .finished
    };
    assert_eq!(join(serving, operator).await.0, 3);
}

async fn large_entries_come_in_smaller_batches(on: On) {
    let server = Server::start();
    let publisher =
        Publisher::new(&on.node(&server), "orders", Overflow::Error(100)).expect("valid settings");
    for size in [600_000, 600_000, 1, 1, 1] {
        publisher.publish([("data", vec![0; size])]).await.expect("`publish` should succeed");
    }
    let orders = consumer(&on, &server, "billing");
    let first = orders.take_batch(10).await.expect("`take_batch` should succeed");
    let second = orders.take_batch(2).await.expect("`take_batch` should succeed");
    assert_eq!((first.len(), second.len()), (2, 2));
}
