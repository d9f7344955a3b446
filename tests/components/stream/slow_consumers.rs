//! Timed operators whose consumer takes longer than their period.

use std::pin::pin;
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt as _, stream};
use mtaio::queue::Queue;
use mtaio::stream::Timed;
use mtaio::{Instant, Runtime, RuntimeExt, StreamExt};
use mtaio_runtime::Coop;
use mtaio_test::{block_on, in_virtual_time, ms};

use crate::stream::clock::Clock;

in_virtual_time!(
    seeds = 2;
    the_lag_stays_bounded,
    a_queue_that_yields_is_drained,
    throttle_keeps_the_items_of_a_finite_source,
    throttle_keeps_items_that_are_more_than_a_period_apart,
    debounce_returns_the_last_item_of_each_backlog,
    timeout_each_does_not_count_the_time_of_the_consumer,
);

const PERIOD: Duration = Duration::from_secs(1);

type Items<T> = stream::BoxStream<'static, T>;

/// Applies an operator, and keeps the last item of each output.
fn apply<R: Runtime>(operator: &str, timed: Timed<Items<Instant>, R>) -> Items<Instant> {
    let last = |items: Vec<Instant>| items[items.len() - 1];
    match operator {
        "throttle" => timed.throttle(PERIOD).map(|s| s.boxed()),
        "throttle_latest" => timed.throttle_latest(PERIOD).map(|s| s.boxed()),
        "sample" => timed.sample(PERIOD).map(|s| s.boxed()),
        "debounce" => timed.debounce(ms(50)).map(|s| s.boxed()),
        "batch_by_time" => timed.batch_by_time(PERIOD).map(|s| s.map(last).boxed()),
        "batch_within" => timed.batch_within(5_000, PERIOD).map(|s| s.map(last).boxed()),
        "tumbling" => timed.tumbling(PERIOD).map(|s| s.map(|w| w.items).map(last).boxed()),
        _ => timed.sliding(2 * PERIOD, PERIOD).map(|s| s.map(|w| w.items).map(last).boxed()),
    }
    .expect("valid settings")
}

/// Each operator that skips ahead, with its maximum lag in milliseconds.
const OPERATORS: [(&str, u64); 7] = [
    ("throttle_latest", 100),
    ("sample", 100),
    ("debounce", 100),
    ("batch_by_time", 100),
    ("batch_within", 100),
    ("tumbling", 100),
    ("sliding", 1_200),
];

async fn the_lag_stays_bounded<R: Runtime>(rt: R) {
    // At the higher rate, tokio's channel yields before it is empty.
    for burst in [1, 30] {
        for (operator, max_lag) in OPERATORS {
            let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
            let clock = rt.clone();
            let _producer = rt.spawn(async move {
                while (0..burst).all(|_| sender.send(clock.now()).is_ok()) {
                    clock.sleep(ms(100)).await;
                }
            });

            let source = stream::poll_fn(move |cx| receiver.poll_recv(cx)).boxed();
            let mut output = apply(operator, source.timed(&rt));
            for _ in 0..15 {
                let sent = output.next().await.expect("expected an item");
                let lag = rt.now() - sent;
                assert!(lag <= ms(max_lag), "{operator} lags by {lag:?} with bursts of {burst}");
                rt.sleep(ms(1_100)).await;
            }
        }
    }
}

async fn a_queue_that_yields_is_drained<R: Runtime>(rt: R) {
    // Depending on the budget that the consumer has used, the queue yields before its first item.
    for used in [0, 125, 126, 127, 128] {
        let queue = Queue::unbounded();
        assert!((0..=1_000).all(|n| queue.try_put(n).is_ok()));
        let mut latest =
            pin!(queue.stream().timed(&rt).throttle_latest(PERIOD).expect("valid period"));
        assert_eq!(latest.next().await, Some(0));

        rt.sleep(2 * PERIOD).await;
        Coop::begin_task();
        for _ in 0..used {
            Coop::new().await;
        }
        let asked = rt.now();
        assert_eq!(latest.next().await, Some(1_000), "after {used} operations");
        assert_eq!((latest.dropped(), rt.now()), (999, asked));
    }
}

/// Collects `items`, taking five periods for each.
async fn collect_slowly<T>(rt: &impl Runtime, items: impl Stream<Item = T>) -> Vec<T> {
    let mut items = pin!(items);
    let mut collected = Vec::new();
    while let Some(item) = items.next().await {
        collected.push(item);
        rt.sleep(5 * PERIOD).await;
    }
    collected
}

async fn throttle_keeps_the_items_of_a_finite_source<R: Runtime>(rt: R) {
    let items = stream::iter(0..100).timed(&rt).throttle(PERIOD).expect("valid period");
    assert_eq!(collect_slowly(&rt, items).await, Vec::from_iter(0..100));
}

async fn throttle_keeps_items_that_are_more_than_a_period_apart<R: Runtime>(rt: R) {
    let (sender, receiver) = futures::channel::mpsc::unbounded();
    let clock = rt.clone();
    let _producer = rt.spawn(async move {
        for alert in 0..6 {
            sender.unbounded_send(alert).expect("the receiver should be alive");
            clock.sleep(2 * PERIOD).await;
        }
    });
    let alerts = receiver.timed(&rt).throttle(PERIOD).expect("valid period");
    assert_eq!(collect_slowly(&rt, alerts).await, [0, 1, 2, 3, 4, 5]);
}

async fn debounce_returns_the_last_item_of_each_backlog<R: Runtime>(rt: R) {
    let items = stream::iter(0..1_000).timed(&rt).debounce(PERIOD).expect("valid period");
    assert_eq!(collect_slowly(&rt, items).await, [999]);

    let queue = Queue::unbounded();
    let mut items = pin!(queue.stream().timed(&rt).debounce(PERIOD).expect("valid period"));
    for last in [300, 600, 900] {
        assert!((0..=last).all(|n| queue.try_put(n).is_ok()));
        rt.sleep(5 * PERIOD).await;
        assert_eq!(items.next().await, Some(last));
    }
}

async fn timeout_each_does_not_count_the_time_of_the_consumer<R: Runtime>(rt: R) {
    let items = stream::iter(0..).timed(&rt).timeout_each(PERIOD).expect("valid limit");
    let items = collect_slowly(&rt, items.take(300)).await;
    assert!(items.into_iter().map(Result::ok).eq((0..300).map(Some)));
}

#[test]
fn debounce_yields_to_other_tasks_if_its_source_is_always_ready() {
    let clock = Clock::default();
    let mut items = pin!(stream::iter(0..).timed(&clock).debounce(PERIOD).unwrap());
    block_on(async {
        for _ in 0..3 {
            assert!(futures::poll!(items.next()).is_pending());
            clock.move_by(PERIOD / 2);
        }
    });
    assert!(items.dropped() > 0);
}

#[test]
fn a_source_that_is_always_ready_does_not_starve_the_consumer() {
    // `debounce` rightly waits forever for such a source to go quiet.
    let operators = OPERATORS.into_iter().map(|(name, _)| name).filter(|name| *name != "debounce");
    for operator in operators.chain(["throttle"]) {
        let clock = Clock::default();
        let moving = clock.clone();
        let source = stream::repeat_with(move || {
            moving.move_by(ms(1));
            moving.now()
        });

        let mut output = apply(operator, source.boxed().timed(&clock));
        for _ in 0..6 {
            let asked = clock.now();
            assert!(block_on(output.next()).is_some());
            assert!(clock.now() - asked <= 2 * PERIOD, "{operator}");
            clock.move_by(ms(1_100));
        }
    }
}

#[test]
fn catching_up_ends_even_if_the_clock_stands_still() {
    let clock = Clock::default();
    let mut latest = stream::iter(0..).timed(&clock).throttle_latest(PERIOD).unwrap();
    assert_eq!(block_on(latest.next()), Some(0));
    clock.move_by(PERIOD);
    assert_eq!(block_on(latest.next()), Some(1 << 20));
}

#[test]
fn an_item_that_arrives_alone_is_neither_dropped_nor_delayed() {
    let clock = Clock::default();
    let queue = Queue::unbounded();
    let timed = || queue.stream().timed(&clock);
    let check = |output: &mut (dyn Stream<Item = u32> + Unpin)| {
        for n in 0..4 {
            queue.try_put(n).unwrap();
            assert_eq!(output.next().now_or_never(), Some(Some(n)));
            clock.move_by(2 * PERIOD);
        }
    };
    check(&mut pin!(timed().throttle(PERIOD).unwrap()));
    check(&mut pin!(timed().throttle_latest(PERIOD).unwrap()));
}
