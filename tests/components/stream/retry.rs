//! A stream that reconnects after errors.

use std::sync::{Arc, Mutex};

use futures::{Stream, StreamExt as _, TryStreamExt, stream};
use mtaio::stream::retry_stream;
use mtaio::time::{Backoff, Deadline};
use mtaio::{GiveUp, Instant, Runtime, RuntimeExt, StreamExt};
use mtaio_sim::Sim;
use mtaio_test::{ms, on_every_runtime};

/// Numbers from `start` up to 10, with an error after `length` items.
fn broken(start: u64, length: u64) -> impl Stream<Item = Result<u64, &'static str>> {
    let items = (start..10.min(start + length)).map(Ok);
    stream::iter(items.chain((start + length < 10).then_some(Err("broken"))))
}

async fn a_retried_stream_resumes_where_it_was<R: Runtime>(rt: R) {
    let backoff = Backoff::constant(ms(2));
    let items = retry_stream(&rt, backoff, |start| broken(start, 3)).expect("valid backoff");
    assert_eq!(items.try_collect::<Vec<_>>().await, Ok(Vec::from_iter(0..10)));
}

async fn attempts_in_a_row_are_counted_and_delayed<R: Runtime>(rt: R) {
    let made = Arc::new(Mutex::new(Vec::new()));
    let (clock, log) = (rt.clone(), Arc::clone(&made));
    let make = move |start| {
        log.lock().expect("the lock should not be poisoned").push(clock.now());
        // Only the second attempt returns an item.
        broken(start, u64::from(log.lock().expect("the lock should not be poisoned").len() == 2))
    };
    let backoff = Backoff::exponential(ms(10));
    let items = retry_stream(&rt, backoff, make).expect("valid backoff");
    let mut items = Box::pin(items.max_attempts(3).expect("expected a number"));
    assert_eq!(items.next().await, Some(Ok(0)));
    assert_eq!(items.next().await, Some(Err("broken")));
    assert_eq!(items.next().await, None);
    assert_eq!((items.yielded(), items.failures()), (1, 3));
    let made = made.lock().expect("the lock should not be poisoned");
    let delays: Vec<_> = made.windows(2).map(|two| two[1] - two[0]).collect();
    // The item reset the delays.
    for (delay, least) in delays.iter().zip([10, 10, 20]) {
        assert!(*delay >= ms(least), "{delays:?}");
    }
    assert_eq!(made.len(), 4);
}

async fn permanent_errors_pass_through<R: Runtime>(rt: R) {
    let mut seen = 0;
    let make = |start| broken(start, 1);
    let items = retry_stream(&rt, Backoff::constant(ms(1)), make).expect("valid backoff");
    let items = items.retry_if(|error| {
        assert_eq!(*error, "broken");
        seen += 1;
        seen < 3
    });
    let items: Vec<_> = items.collect().await;
    assert_eq!(items, [Ok(0), Ok(1), Ok(2), Err("broken")]);
}

async fn a_give_up_ends_the_stream<R: Runtime>(rt: R) {
    async fn attempts<R: Runtime>(rt: &R, error: fn() -> anyhow::Error) -> [u32; 2] {
        let feed = || {
            let connect = move |_| stream::iter([Err::<u64, _>(error())]);
            let feed = retry_stream(rt, Backoff::constant(ms(1)), connect);
            feed.and_then(|feed| feed.max_attempts(3)).expect("valid settings")
        };
        let mut plain = Box::pin(feed());
        let mut logging = Box::pin(feed().retry_if(|_| true));
        assert!(plain.try_next().await.is_err() && logging.try_next().await.is_err());
        [plain.failures(), logging.failures()]
    }

    assert_eq!(attempts(&rt, || GiveUp::new("revoked").into()).await, [1, 1]);
    let wrapped = || anyhow::Error::new(GiveUp::new("revoked")).context("can't connect");
    assert_eq!(attempts(&rt, wrapped).await, [1, 1]);
    assert_eq!(attempts(&rt, || anyhow::anyhow!("reset")).await, [3, 3]);
}

on_every_runtime!(
    seeds = 10;
    a_retried_stream_resumes_where_it_was,
    attempts_in_a_row_are_counted_and_delayed,
    permanent_errors_pass_through,
    a_give_up_ends_the_stream,
);

#[test]
fn an_attempt_that_would_come_after_the_deadline_is_not_waited_for() {
    Sim::run(0, |rt| async move {
        let deadline = Deadline::after(&rt, ms(25));
        let items = retry_stream(&rt, Backoff::constant(ms(10)), |start| broken(start, 0));
        let items = items.unwrap().collect::<Vec<_>>();
        let items =
            deadline.run(&rt, items).await.expect("the retry should stop before the deadline");
        assert_eq!((items, rt.now()), (vec![Err("broken")], Instant::ZERO + ms(20)));
    });
}

#[test]
fn a_wait_for_an_item_ends_with_the_deadline_of_its_task() {
    Sim::run(0, |rt| async move {
        let deadline = Deadline::after(&rt, ms(25)).named("request");
        let task = {
            let rt = rt.clone();
            async move {
                let silent = stream::pending::<u8>().timed(&rt).timeout_each(ms(10));
                silent.unwrap().map(|late| late.unwrap_err().to_string()).collect().await
            }
        };
        // A spawned task only inherits the deadline. A scope would end the stream by its own timer.
        let spawned =
            mtaio::Ambient::current().with_deadline(deadline.instant()).enter(|| rt.spawn(task));
        let told: Vec<String> = spawned.await.unwrap();
        assert_eq!(told.len(), 3, "{told:?}");
        assert_eq!(rt.now(), Instant::ZERO + ms(25));
        assert!(told[2].contains("inherited"), "{told:?}");
    });
}

#[test]
fn only_a_stream_that_lasts_resets_the_backoff() {
    Sim::run(0, |rt| async move {
        let mut connected = Vec::new();
        let connect = |greetings| {
            connected.push((rt.now() - Instant::ZERO).as_secs());
            let lasts = ms(if greetings == 3 { 30_000 } else { 0 });
            stream::iter([Ok("hello")]).chain(stream::once(rt.sleep(lasts)).map(|()| Err("reset")))
        };
        let feed = retry_stream(&rt, Backoff::exponential(ms(1_000)), connect)
            .and_then(|feed| feed.healthy_after(ms(30_000))?.max_attempts(4))
            .unwrap();

        assert_eq!(feed.try_collect::<Vec<_>>().await, Err("reset"));
        assert_eq!(connected, [0, 1, 3, 7, 38, 40, 44]);
    });
}
