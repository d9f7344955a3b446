//! One `Policy` serves calls of any type.

use std::cell::Cell;
use std::future::pending;
use std::str::FromStr;
use std::sync::Arc;

use futures::{StreamExt, future, stream};
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{Always, Attempt, Hedge, Policy, PolicyError, PolicySettings, Retry};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{LONG, in_virtual_time, ms};

use super::Count;

type Error = PolicyError<&'static str>;

struct Client {
    policy: Policy<&'static str>,
}

impl Client {
    /// The first attempt fails.
    async fn get<T: FromStr + Send>(&self, body: &str) -> Result<T, Error> {
        let call = async |attempt: Attempt| match attempt.number() {
            1 => Err("busy"),
            _ => body.parse().map_err(|_| "invalid"),
        };
        self.policy.run(call).await
    }

    async fn first_word<'a>(&self, body: &'a str) -> Result<&'a str, Error> {
        self.policy.run(async |_| body.split(' ').next().ok_or("empty")).await
    }
}

async fn calls_may_return_any_type_and_borrow<R: Runtime>(rt: R) {
    let policy = Policy::builder(&rt)
        .retry(Retry::builder().any_error().build().unwrap())
        .timeout(LONG)
        .build()
        .unwrap();
    let client = Client { policy };

    // Spawning shows that the futures are `Send`.
    let calls = rt.spawn(async move {
        let body = String::from("42 EUR");
        assert_eq!(client.get::<u32>(&body[..2]).await, Ok(42));
        assert_eq!(client.get::<String>(&body).await.unwrap(), body);
        assert_eq!(client.first_word(&body).await, Ok("42"));

        let not_sync = client.policy.run(async |_| Ok(Cell::new(1))).await;
        assert_eq!(not_sync.unwrap().get(), 1);

        let error = client.get::<u32>(&body).await.unwrap_err();
        assert_eq!((error.attempts(), error.failed()), (3, Some(&"invalid")));

        let once = client.policy.run_once(async |_| Err::<(), _>("busy")).await;
        assert_eq!(once.unwrap_err().attempts(), 1);
    });
    calls.await.unwrap();
}

async fn a_hedge_returns_the_faster_value_and_drops_the_other<R: Runtime>(rt: R) {
    let policy: Policy<&str> =
        Policy::builder(&rt).hedge(Hedge::after(ms(10)).unwrap()).build().unwrap();
    let (rt, alive) = (&rt, &Arc::new(()));
    let calls = &Count::default();

    let call = move |_| async move {
        let value = (calls.up(), Arc::clone(alive));
        rt.sleep(if value.0 == 1 { LONG } else { ms(5) }).await;
        Ok(value)
    };
    let (number, _alive) = policy.run(call).await.unwrap();
    assert_eq!((number, Arc::strong_count(alive)), (2, 2));
}

async fn a_cancelled_call_releases_its_permit<R: Runtime>(rt: R) {
    let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let policy = Policy::builder(&rt)
        .retry(Retry::builder().any_error().build().unwrap())
        .concurrency_limit(&limiter);
    let policy: Policy<&str> = policy.build().unwrap();

    let hung = policy.run(async |_| pending::<Result<u8, _>>().await);
    let queued = policy.run(async |_| Ok("never"));
    assert!(timeout(&rt, ms(5), future::join(hung, queued)).await.is_err());

    let next = timeout(&rt, ms(5), policy.run(async |_| Ok("next"))).await;
    assert_eq!(next.unwrap(), Ok("next"));
}

async fn a_stream_keeps_its_permit<R: Runtime>(rt: R) {
    let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let policy: Policy<&str> = Policy::builder(&rt).concurrency_limit(&limiter).build().unwrap();
    let call = || timeout(&rt, ms(5), policy.run(async |_| Ok(())));

    let items = policy.run_stream(async |_| Ok(stream::iter([Ok(1), Ok(2)]))).await.unwrap();
    assert!(!matches!(call().await, Ok(Ok(()))), "the stream should hold the permit");

    assert_eq!(items.collect::<Vec<_>>().await, [Ok(1), Ok(2)]);
    assert_eq!(call().await.unwrap(), Ok(()));
}

in_virtual_time! {
    seeds = 10;
    calls_may_return_any_type_and_borrow,
    a_hedge_returns_the_faster_value_and_drops_the_other,
    a_cancelled_call_releases_its_permit,
    a_stream_keeps_its_permit,
}

#[test]
fn settings_and_the_breaker_stay_within_reach() {
    Sim::run(0, async |rt| {
        let settings = PolicySettings::default();
        let policy: Policy<&str> =
            Policy::builder(&rt).settings(&settings, Always).unwrap().build().unwrap();

        policy.clone().apply(&settings).unwrap();
        assert!(policy.breaker_stats().is_some());
    });
}
