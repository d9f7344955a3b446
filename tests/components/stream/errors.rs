//! An operator that drops items never drops an error.

use std::convert::Infallible;
use std::pin::pin;

use futures::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _, stream};
use mtaio::stream::Timed;
use mtaio::{ConfigError, Runtime, RuntimeExt, StreamExt};
use mtaio_test::{in_virtual_time, ms};

in_virtual_time! {
    seeds = 10;
    throttling_refuses_results,
    windows_with_gaps_refuse_results,
    results_that_cannot_fail_are_accepted,
    an_error_passes_immediately_after_the_held_item,
    an_error_does_not_start_a_period,
    skipping_ahead_stops_at_an_error,
    every_error_keeps_its_place_in_a_random_stream,
}

type Item = Result<u32, &'static str>;

const OPERATORS: [&str; 4] = ["throttle", "throttle_latest", "sample", "debounce"];

/// Applies the operator `name` with a period of 100 ms.
fn apply<'a, R: Runtime, S: Stream<Item: Send> + Send + 'a>(
    name: &str,
    timed: Timed<S, R>,
) -> Result<stream::BoxStream<'a, S::Item>, ConfigError> {
    Ok(match name {
        "throttle" => timed.throttle(ms(100))?.boxed(),
        "throttle_latest" => timed.throttle_latest(ms(100))?.boxed(),
        "sample" => timed.sample(ms(100))?.boxed(),
        _ => timed.debounce(ms(100))?.boxed(),
    })
}

async fn throttling_refuses_results<R: Runtime>(rt: R) {
    for name in OPERATORS {
        let items: [Item; 5] = [Ok(1), Ok(2), Ok(3), Err("lost"), Ok(4)];
        let error = match apply(name, stream::iter(items).timed(&rt)) {
            Ok(kept) => panic!("`{name}` returned {:?}", kept.try_collect::<Vec<_>>().await),
            Err(error) => error,
        };
        assert_eq!(error.field(), "item");
        assert!(error.allowed().contains("pass_errors"), "{error}");
    }
}

async fn windows_with_gaps_refuse_results<R: Runtime>(rt: R) {
    let items = || stream::iter::<[Item; 3]>([Ok(1), Err("lost"), Ok(3)]);
    assert_eq!(items().window(1, 2).expect_err("a gap should be refused").field(), "item");
    assert!(items().timed(&rt).sliding(ms(1), ms(2)).is_err());

    assert!(items().window(2, 2).is_ok());
    assert!(items().timed(&rt).sliding(ms(2), ms(2)).is_ok());
}

async fn results_that_cannot_fail_are_accepted<R: Runtime>(rt: R) {
    for name in OPERATORS {
        assert!(apply(name, stream::iter([Ok::<u32, Infallible>(1)]).timed(&rt)).is_ok());
    }
}

async fn an_error_passes_immediately_after_the_held_item<R: Runtime>(rt: R) {
    let kept: [&[u32]; 4] = [&[1], &[1, 3], &[3], &[3]];
    for (name, kept) in OPERATORS.into_iter().zip(kept) {
        let items = stream::iter([Ok(1), Ok(2), Ok(3), Err("first"), Err("second")]);
        let timed = items.chain(stream::pending()).timed(&rt).pass_errors();
        let mut expected: Vec<Item> = kept.iter().copied().map(Ok).collect();
        expected.extend([Err("first"), Err("second")]);

        let began = rt.now();
        let passed = apply(name, timed).expect("errors pass").take(expected.len());
        assert_eq!(passed.collect::<Vec<_>>().await, expected, "{name}");
        assert_eq!(rt.now(), began, "`{name}` should not delay an error");
    }
}

async fn an_error_does_not_start_a_period<R: Runtime>(rt: R) {
    for name in ["throttle", "throttle_latest"] {
        let items = stream::iter::<[Item; 2]>([Err("lost"), Ok(1)]).chain(stream::pending());
        let began = rt.now();
        let passed = apply(name, items.timed(&rt).pass_errors()).expect("errors pass");
        assert_eq!(passed.take(2).collect::<Vec<_>>().await, [Err("lost"), Ok(1)], "{name}");
        assert_eq!(rt.now(), began, "{name}");
    }
}

async fn skipping_ahead_stops_at_an_error<R: Runtime>(rt: R) {
    let items: [Item; 7] = [Ok(1), Ok(2), Ok(3), Err("lost"), Ok(4), Ok(5), Ok(6)];
    let timed = stream::iter(items).timed(&rt).pass_errors();
    let mut latest = pin!(timed.throttle_latest(ms(100)).expect("errors pass"));

    for expected in [Some(Ok(1)), Some(Ok(3)), Some(Err("lost")), Some(Ok(6)), None] {
        assert_eq!(latest.next().await, expected);
        rt.sleep(ms(150)).await;
    }
    assert_eq!(latest.dropped(), 3);
}

/// Items are numbered, and both the source and the consumer pause at random.
async fn every_error_keeps_its_place_in_a_random_stream<R: Runtime>(rt: R) {
    let pause = || rt.sleep(ms([0, 0, 30, 150][rt.entropy() as usize % 4]));
    let number = |item: &Result<u32, u32>| item.unwrap_or_else(|number| number);
    for name in OPERATORS {
        let item = |n| if rt.entropy().is_multiple_of(4) { Err(n) } else { Ok(n) };
        let items: Vec<_> = (0..60).map(item).collect();
        let source = stream::iter(items.clone()).then(|item| pause().map(move |()| item));
        let passed = apply(name, source.timed(&rt).pass_errors()).expect("errors pass");
        let passed: Vec<_> = passed.then(|item| pause().map(move |()| item)).collect().await;

        assert!(passed.is_sorted_by(|a, b| number(a) < number(b)), "{name}: {passed:?}");
        let errors = items.iter().filter(|item| item.is_err());
        assert!(errors.eq(passed.iter().filter(|item| item.is_err())), "{name}: {passed:?}");
    }
}
