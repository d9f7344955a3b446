//! A scenario for streams that every client has to pass.

use std::io;
use std::sync::{Arc, Mutex};

use futures_util::future::join3;
use mtaio::CancellationToken;
use mtaio::limit::{Rate, RateLimiter};
use mtaio::pipeline::{Failure, Outcome, Parallel, ServeReport, Source, pipeline};
use mtaio::policy::{CircuitBreaker, Policy};
use mtaio::queue::Overflow;
use mtaio::time::{Backoff, timeout};
use mtaio_redis::stream::{Consumer, ConsumerBuilder, Entry, FieldError, Publisher, StreamNode};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_test::ms;

use crate::common::hosts::PATIENCE;

pub(crate) type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// The customer, the order number and the attempt.
type Order = (String, u32, u32);

pub(crate) fn consumer<N: StreamNode + Clone>(node: &N, group: &str) -> ConsumerBuilder {
    let backoff = Backoff::constant(ms(20));
    Consumer::builder(node, "orders", group).backoff(backoff)
}

/// Waits until `is_so` returns true, and then cancels the token.
pub(crate) async fn stop_when<R: Runtime>(
    rt: &R,
    stop: &CancellationToken,
    is_so: impl Fn() -> bool,
) {
    let end = rt.now() + PATIENCE;
    while !is_so() {
        assert!(rt.now() < end, "timed out waiting for the condition");
        rt.sleep(ms(10)).await;
    }
    stop.cancel();
}

async fn decode(entry: Entry) -> Result<Order, FieldError> {
    Ok((entry.text("customer")?.to_owned(), entry.parse("number")?, entry.attempt()))
}

/// An instance with a rate limit and a breaker.
async fn bill<R: Runtime>(
    rt: &R,
    orders: &Consumer,
    stop: &CancellationToken,
    billed: &Arc<Mutex<Vec<Order>>>,
) -> ServeReport<AnyError> {
    let breaker = CircuitBreaker::builder(rt).build().expect("valid settings");
    let rate = Rate::per_second(500).expect("valid rate");
    let rate = RateLimiter::new(rt, rate, 50).expect("valid settings");
    let policy =
        Policy::builder(rt).breaker(&breaker).rate_limit(&rate).build().expect("valid settings");
    let (policy, billed) = (Arc::new(policy), Arc::clone(billed));
    let bill = async move |order: Order| {
        let answer = match (&*order.0, order.1, order.2) {
            ("nobody", ..) => Err("unknown customer"),
            (_, 7, 1) => Err("busy"),
            _ => Ok(()),
        };
        policy.run(async move |_| answer.map_err(io::Error::other)).await?;
        billed.lock().expect("the lock should not be poisoned").push(order);
        Ok::<_, AnyError>(())
    };
    let billing = pipeline::<AnyError>()
        .then(decode)
        .skip(|_| true)
        .map_async(Parallel::by_key(4, |order: &Order| order.0.clone()), bill)
        .build()
        .expect("valid settings");
    billing.serve(rt, orders).until(stop).await
}

/// `one` and `other` are clients of the same server or cluster, where the stream doesn't exist yet.
///
/// Returns how many entries each of them finished.
pub(crate) async fn entries_are_shared<R: Runtime, N: StreamNode + Clone>(
    rt: &R,
    one: &N,
    other: &N,
) -> [u64; 2] {
    let orders = Publisher::new(one, "orders", Overflow::Error(1_000)).expect("valid settings");
    for number in 0..30_u32 {
        let (customer, number) = ((number % 4).to_string(), number.to_string());
        orders
            .publish([("customer", &customer), ("number", &number)])
            .await
            .expect("`publish` should succeed");
    }
    orders.publish([("number", "31")]).await.expect("`publish` should succeed");
    orders
        .publish([("customer", "nobody"), ("number", "32")])
        .await
        .expect("`publish` should succeed");

    let stop = CancellationToken::new();
    let billed = Arc::<Mutex<Vec<Order>>>::default();
    let build = |node| consumer(node, "billing").max_attempts(3).build(rt).expect("valid settings");
    let (ours, theirs) = (build(one), build(other));
    let is_over = || {
        let given_up = ours.stats().given_up + theirs.stats().given_up;
        billed.lock().expect("the lock should not be poisoned").len() == 30 && given_up == 2
    };
    let (one_report, other_report, ()) = join3(
        bill(rt, &ours, &stop, &billed),
        bill(rt, &theirs, &stop, &billed),
        stop_when(rt, &stop, is_over),
    )
    .await;
    let finished = [one_report, other_report]
        .map(|report| report.into_result().expect("the run should succeed").finished);
    let mut billed = std::mem::take(&mut *billed.lock().expect("the lock should not be poisoned"));
    billed.sort_by_key(|order| order.1);
    let numbers: Vec<u32> = billed.iter().map(|order| order.1).collect();
    assert_eq!(numbers, (0..30).collect::<Vec<_>>(), "each entry should be processed once");
    assert_eq!(billed[7].2, 2, "the first attempt should have failed");

    // The dead letters are a stream as well.
    let letters = Consumer::builder(one, ours.dead_letters(), "repair").build(rt);
    let letters = letters.expect("valid settings");
    let mut errors = Vec::new();
    for _ in 0..2 {
        let (letter, _receipt) =
            letters.take().await.expect("`take` should succeed").expect("expected a dead letter");
        let number: u32 = letter.parse("number").expect("expected a number");
        errors.push((number, letter.text("dead:error").expect("expected a value").to_owned()));
    }
    errors.sort();
    assert!(errors[0].1.contains("no field `customer`"), "{errors:?}");
    assert!(errors[1].1.contains("unknown customer"), "{errors:?}");
    finished
}

/// The streams must not exist on the server yet.
pub(crate) async fn dead_letters_are_repeated<R: Runtime, N: StreamNode + Clone>(rt: &R, node: &N) {
    let publish = async |stream: &str, number: &str| {
        let publisher =
            Publisher::new(node, stream, Overflow::Error(1_000)).expect("valid settings");
        publisher.publish([("number", number)]).await.expect("`publish` should succeed")
    };
    let take = async |consumer: &Consumer, outcome: Outcome| {
        let (entry, receipt) =
            consumer.take().await.expect("`take` should succeed").expect("expected an entry");
        consumer.settle(&receipt, &outcome).await.expect("`settle` should succeed");
        entry
    };
    let give_up = || Outcome::GiveUp(Failure::new("busy"));

    let orders = consumer(node, "billing").build(rt).expect("valid settings");
    let shipping = consumer(node, "shipping").build(rt).expect("valid settings");
    let mut given_up = Vec::new();
    for number in ["1", "2", "3"] {
        let id = publish("orders", number).await;
        let entry = take(&orders, give_up()).await;
        assert_eq!(entry.id(), id);
        given_up.push(entry);
        take(&shipping, Outcome::Finish).await;
    }
    let letters = orders.dead(None, 2).await.expect("`dead` should succeed");
    let entries: Vec<Entry> = letters.iter().map(|letter| letter.entry.clone()).collect();
    assert_eq!((&entries[..], &*letters[0].error), (&given_up[..2], "busy"));
    assert_eq!(orders.dead(None, 0).await.expect("`dead` should succeed"), []);
    let rest = orders.dead(Some(&letters[1].id), usize::MAX).await.expect("`dead` should succeed");
    assert_eq!((rest.len(), &rest[0].entry), (1, &given_up[2]));

    for is_there in [true, false] {
        assert_eq!(orders.remove(&rest[0].id).await.expect("`remove` should succeed"), is_there);
        assert_eq!(orders.retry(&letters[0].id).await.expect("`retry` should succeed"), is_there);
    }
    // It is the same entry, and its attempt count restarts at 1.
    assert_eq!(take(&orders, Outcome::Finish).await, given_up[0]);
    assert_eq!(orders.retry_all().await.expect("`retry_all` should succeed"), 1);
    assert_eq!(take(&orders, give_up()).await, given_up[1]);
    let letters = orders.dead(None, 10).await.expect("`dead` should succeed");
    assert_eq!((letters.len(), &letters[0].entry), (1, &given_up[1]));
    timeout(rt, ms(300), shipping.take()).await.expect_err("other groups should get no entry");

    // A deleted entry is published again, and keeps its original id.
    let mails = Consumer::builder(node, "mails", "sending").delete_finished();
    let mails = mails.build(rt).expect("valid settings");
    let id = publish("mails", "4").await;
    for _ in 0..3 {
        let entry = take(&mails, give_up()).await;
        assert_eq!((entry.original_id(), entry.text("number")), (&*id, Ok("4")));
        assert!(entry.fields().count() <= 2, "{:?}", entry.fields().collect::<Vec<_>>());
        assert_eq!(mails.retry_all().await.expect("`retry_all` should succeed"), 1);
    }
}
