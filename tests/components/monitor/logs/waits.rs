//! A call that has waited says for how long, in its caller's span and without a span of its own.

use std::future::pending;

use futures::future::{join, select};
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{Attempt, Hedge};
use mtaio::{RuntimeExt, TtlCache};
use mtaio_sim::Sim;
use mtaio_test::ms;
use tracing::{Instrument, Span, info_span};

use super::logged;

fn request() -> Span {
    info_span!(target: "mtaio::test", "request")
}

/// Returns the events of a scenario, which must create no span but its own.
fn events<F: Future<Output = ()>>(scenario: impl FnOnce(Sim) -> F) -> Vec<String> {
    let (lines, spans) = logged(scenario);
    assert_eq!(spans, ["request"]);
    lines
}

#[test]
fn a_limiter_logs_only_the_calls_that_wait() {
    let lines = events(async |rt: Sim| {
        let limiter = RateLimiter::new(&rt, Rate::per_second(10).unwrap(), 1).unwrap();
        limiter.acquire().await.unwrap();
        limiter.acquire().instrument(request()).await.unwrap();
    });
    assert_eq!(lines.len(), 1, "{lines:#?}");
    assert!(lines[0].starts_with("DEBUG [request] a call waited for a limiter limiter="));
    assert!(lines[0].ends_with(" waited=100ms"), "{lines:#?}");
}

#[test]
fn a_wait_that_times_out_is_logged() {
    let lines = events(async |rt: Sim| {
        let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap().max_wait(ms(30)).unwrap();
        let _permit = limiter.acquire().await.unwrap();
        limiter.acquire().instrument(request()).await.unwrap_err();
    });
    let line = "DEBUG [request] a call waited for a limiter limiter=\"a limit of 1\" waited=30ms";
    assert_eq!(lines, [line]);
}

#[test]
fn a_wait_that_is_cancelled_is_logged() {
    let lines = events(async |rt: Sim| {
        let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let _permit = limiter.acquire().await.unwrap();
        select(limiter.acquire().instrument(request()), Box::pin(rt.sleep(ms(20)))).await;
    });
    let line = "DEBUG [request] a call was cancelled while it waited for a limiter waited=20ms";
    assert_eq!(lines, [line]);
}

#[test]
fn the_wait_for_a_load_counts_from_when_the_caller_joined() {
    let lines = events(async |rt: Sim| {
        let cache = TtlCache::<u32, u32>::builder(10).name("prices").build(&rt).unwrap();
        let load = async || {
            rt.sleep(ms(50)).await;
            Ok::<_, ()>(4)
        };
        let later = async {
            rt.sleep(ms(20)).await;
            cache.get_or_load(&1, load).instrument(request()).await
        };

        let results = join(cache.get_or_load(&1, load), later).await;
        assert!(results.0.is_ok() && results.1.is_ok());
    });
    let message = "DEBUG [request] a caller shared the load of another one";
    assert_eq!(lines, [format!("{message} cache=\"prices\" waited=30ms")]);
}

#[test]
fn a_hedge_logs_each_extra_call() {
    let lines = events(async |rt: Sim| {
        let hedge = Hedge::after(ms(50)).unwrap().max_calls(3).unwrap();
        hedge.run(&rt, async |_| Ok::<_, ()>(())).await.unwrap();

        let slow = hedge.run(&rt, async |attempt: Attempt| match attempt.number() {
            3 => Ok::<_, ()>(()),
            _ => pending().await,
        });
        slow.instrument(request()).await.unwrap();
    });
    let line =
        |call| format!("DEBUG [request] a hedge started another call call={call} after=50ms");
    assert_eq!(lines, [2, 3].map(line));
}
