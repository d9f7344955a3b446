//! Consumer groups on a real server.

use std::assert_matches;

use futures_util::future::join;
use mtaio::pipeline::{Failure, Outcome, Source, pipeline};
use mtaio::queue::Overflow;
use mtaio::time::Backoff;
use mtaio_redis::stream::{Consumer, Entry, Publisher, Start, StreamError};
use mtaio_test::ms;
use mtaio_test::redis::Server;

use crate::common::hosts::{On, on_tokio_and_smol};

#[path = "../common/publishers.rs"]
mod publishers;
#[path = "../common/streams.rs"]
mod shared;

use shared::{consumer, dead_letters_are_repeated, entries_are_shared};

on_tokio_and_smol!(
    instances_share_the_entries,
    dead_letters_can_be_retried,
    full_streams_follow_their_overflow,
    entries_of_other_programs_work_as_they_are,
    an_entry_in_progress_is_renewed,
    entries_outlive_their_group_and_their_stream,
    a_trimmed_entry_is_not_waited_for,
    many_dead_letters_come_in_pages,
    a_group_starts_at_the_configured_position,
    the_state_of_the_group_is_known,
    a_key_of_another_type_ends_the_run,
);

async fn instances_share_the_entries(on: On) {
    let server = Server::start();
    entries_are_shared(&on.rt, &on.node(&server), &on.node(&server)).await;
    // The scripts are called by hash.
    let stats = server.say("INFO commandstats");
    let calls = |command: &str| {
        let line =
            stats.lines().find(|line| line.starts_with(&format!("cmdstat_{command}:calls=")));
        let calls = line.and_then(|line| line.split(['=', ',']).nth(1));
        calls.map_or(0, |calls| calls.parse::<u32>().expect("expected a number"))
    };
    // Each call that misses the script cache adds one to both. How many do depends on timing.
    assert!(calls("evalsha") > calls("eval") + 20, "{stats}");
}

async fn dead_letters_can_be_retried(on: On) {
    let server = Server::start();
    dead_letters_are_repeated(&on.rt, &on.node(&server)).await;
}

async fn full_streams_follow_their_overflow(on: On) {
    let server = Server::start();
    publishers::full_streams_follow_their_overflow(&on.rt, &on.node(&server)).await;
}

/// The commands are those that `redis-py` and `redis-cli` send.
async fn entries_of_other_programs_work_as_they_are(on: On) {
    let server = Server::start();
    server.say("XADD orders 5-1 customer ada note");
    server.say("XADD orders 5-1 customer ada cents 1200");
    server.say("XADD orders 5-2 cents 1 cents 2");
    // Another program in the same group died while holding the first entry.
    server.say("XGROUP CREATE orders billing 0");
    server.say("XREADGROUP GROUP billing python COUNT 1 STREAMS orders >");
    let orders = consumer(&on.node(&server), "billing").build(&on.rt).expect("valid settings");
    let (entry, _receipt) =
        orders.take().await.expect("`take` should succeed").expect("expected an entry");
    assert_eq!((entry.id(), entry.attempt()), ("5-2", 1));
    assert_eq!(entry.fields().map(|(_, value)| value).collect::<Vec<_>>(), [b"1", b"2"]);
    server.say("XCLAIM orders billing python 0 5-1 IDLE 30000 JUSTID");
    let (entry, receipt) =
        orders.take().await.expect("`take` should succeed").expect("expected an entry");
    assert_eq!((entry.id(), entry.attempt()), ("5-1", 2));
    assert_eq!((entry.text("customer"), entry.parse("cents")), (Ok("ada"), Ok(1_200)));
    drop(receipt);
    let is_removed = async || server.say("XGROUP DELCONSUMER orders billing python") == ":0";
    on.until("the name of the other one is left", is_removed).await;
}

/// The simulated tests check that renewals keep long work from being redelivered.
async fn an_entry_in_progress_is_renewed(on: On) {
    let server = Server::start();
    server.say("XADD orders 5-1 customer ada");
    let orders = consumer(&on.node(&server), "billing").build(&on.rt).expect("valid settings");
    let _in_progress =
        orders.take().await.expect("`take` should succeed").expect("expected an entry");
    let idle = || {
        let idle =
            server.say("EVAL return(redis.call('XPENDING','orders','billing','-','+',1)[1][3]) 0");
        idle[1..].parse::<u64>().expect("expected a number")
    };
    let mut last = 0;
    on.until("its idle time only grows", async || {
        std::mem::replace(&mut last, idle()) > last + 1_000
    })
    .await;
}

async fn entries_outlive_their_group_and_their_stream(on: On) {
    let server = Server::start();
    let publisher =
        Publisher::new(&on.node(&server), "orders", Overflow::Error(100)).expect("valid settings");
    let publish = async |number: &str| {
        publisher.publish([("number", number)]).await.expect("`publish` should succeed");
    };
    let orders = consumer(&on.node(&server), "billing").build(&on.rt).expect("valid settings");
    let take = async |number: &str| {
        let (entry, receipt) =
            orders.take().await.expect("`take` should succeed").expect("expected an entry");
        assert_eq!(entry.text("number"), Ok(number));
        receipt
    };
    let finish = async |receipt| {
        orders.settle(&receipt, &Outcome::Finish).await.expect("`settle` should succeed");
    };
    publish("1").await;
    finish(take("1").await).await;
    publish("2").await;
    let in_work = take("2").await;
    publish("3").await;
    // The new group redelivers no entry that was taken, and misses none that was published
    // meanwhile.
    assert_eq!(server.say("XGROUP DESTROY orders billing"), ":1");
    finish(take("3").await).await;
    finish(in_work).await;

    let in_work = {
        publish("4").await;
        take("4").await
    };
    assert_eq!(server.say("DEL orders"), ":1");
    publish("5").await;
    finish(take("5").await).await;
    finish(in_work).await;
    assert_eq!(server.say("DEL orders"), ":1");
    server.say("XADD orders 1-1 number 0");
    finish(take("0").await).await;
    // A new stream may reuse the old one's ids.
    assert_eq!(server.say("DEL orders"), ":1");
    server.say("XADD orders 1-1 number 6");
    finish(take("6").await).await;
    assert_eq!(server.say("XGROUP DESTROY orders billing"), ":1");

    // A trimmed entry can't be retried, so it is kept with its error.
    publish("7").await;
    let trimmed = take("7").await;
    assert_eq!(server.say("XTRIM orders MAXLEN 0"), ":2");
    let failed = Outcome::Retry(Failure::new("busy"));
    orders.settle(&trimmed, &failed).await.expect("`settle` should succeed");
    let letters = Consumer::builder(&on.node(&server), orders.dead_letters(), "repair");
    let letters = letters.build(&on.rt).expect("valid settings");
    let (letter, _receipt) =
        letters.take().await.expect("`take` should succeed").expect("expected a dead letter");
    assert_eq!(letter.text("number"), Ok("7"));
    assert!(letter.text("dead:error").is_ok_and(|error| error.contains("has lost the entry")));
}

/// Its backoff is longer than the lease, so the consumer holds on to it until the backoff ends.
async fn a_trimmed_entry_is_not_waited_for(on: On) {
    let server = Server::start();
    server.say("XADD orders * number 1");
    let orders = consumer(&on.node(&server), "billing").backoff(Backoff::constant(ms(600_000)));
    let orders = orders.build(&on.rt).expect("valid settings");
    let (_, receipt) =
        orders.take().await.expect("`take` should succeed").expect("expected an entry");
    let failed = Outcome::Retry(Failure::new("busy"));
    orders.settle(&receipt, &failed).await.expect("`settle` should succeed");
    drop(receipt);
    assert_eq!(server.say("XTRIM orders MAXLEN 0"), ":1");
    on.until("it is counted", async || orders.stats().trimmed == 1).await;
}

async fn many_dead_letters_come_in_pages(on: On) {
    let server = Server::start();
    let orders = consumer(&on.node(&server), "billing").build(&on.rt).expect("valid settings");
    let dead = orders.dead_letters();
    for number in 1..=501 {
        server.say(&format!("XADD {dead} {number}-1 dead:id 1-1 dead:error busy dead:attempts 1"));
    }
    let page = async |after| orders.dead(after, usize::MAX).await.expect("`dead` should succeed");
    let first = page(None).await;
    assert_eq!(first.len(), 500);
    let rest = page(Some(&first[499].id)).await;
    assert_eq!((rest.len(), &*rest[0].id, &*rest[0].error), (1, "501-1", "busy"));
    assert_eq!(page(Some(&rest[0].id)).await, []);
    // Their entry is gone, so they stay.
    assert_eq!(orders.retry_all().await.expect("`retry_all` should succeed"), 0);
}

async fn a_group_starts_at_the_configured_position(on: On) {
    let server = Server::start();
    let publisher =
        Publisher::new(&on.node(&server), "orders", Overflow::Error(100)).expect("valid settings");
    publisher.publish([("number", "0")]).await.expect("`publish` should succeed");
    let first = async |group: &str, start: Start| {
        let orders = consumer(&on.node(&server), group).start(start).build(&on.rt);
        let orders = orders.expect("valid settings");
        let (entry, _receipt) =
            orders.take().await.expect("`take` should succeed").expect("expected an entry");
        entry.parse::<u32>("number").expect("expected a number")
    };
    let publish = async {
        on.until("no group", async || server.say("XPENDING orders next") == "*4").await;
        publisher.publish([("number", "1")]).await.expect("`publish` should succeed")
    };
    let (next, id) = join(first("next", Start::Next), publish).await;
    publisher.publish([("number", "2")]).await.expect("`publish` should succeed");
    assert_eq!((next, first("oldest", Start::Oldest).await), (1, 0));
    assert_eq!(first("after", Start::After(id)).await, 2);
}

async fn the_state_of_the_group_is_known(on: On) {
    let server = Server::start();
    for number in 0..3 {
        server.say(&format!("XADD orders * number {number}"));
    }
    let orders = consumer(&on.node(&server), "billing").build(&on.rt).expect("valid settings");
    let _in_work = orders.take().await.expect("`take` should succeed").expect("expected an entry");
    let is_known = async || {
        let stats = orders.stats();
        (stats.pending, stats.lag, stats.dead, stats.in_work) == (1, Some(2), 0, 1)
            && stats.age > ms(100)
    };
    on.until("it is not known", is_known).await;
}

async fn a_key_of_another_type_ends_the_run(on: On) {
    let server = Server::start();
    server.say("SET orders text");
    let orders = consumer(&on.node(&server), "billing").build(&on.rt).expect("valid settings");
    let same = pipeline::<String>().map(|entry: Entry| entry).build().expect("valid settings");
    let report = same.serve(&on.rt, &orders).await;
    let error = report.into_result().expect_err("a key of another type should be an error");
    let text = mtaio::with_causes(&error.into_std());
    assert!(text.contains("WRONGTYPE"), "{text}");
    let error = orders.take().await.expect_err("a key of another type should be an error");
    assert_matches!(error, StreamError::Server(_));
}
