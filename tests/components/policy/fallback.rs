//! Fallbacks.

use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{Answer, Attempt, Fallback, Policy, PolicyError, Retry};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{ms, on_every_runtime};

use crate::policy::Count;

async fn up(answer: u32) -> Result<u32, &'static str> {
    Ok(answer)
}

async fn down() -> Result<u32, &'static str> {
    Err("down")
}

/// Its value is how many calls have succeeded.
#[derive(Default)]
struct Successes(Count);

impl<E: Send> Answer<u32, E> for Successes {
    async fn answer(&self, _error: E) -> Result<u32, E> {
        Ok(self.0.get())
    }

    fn learn(&self, _value: &u32) {
        self.0.up();
    }
}

async fn a_custom_answer_sees_each_success<R: Runtime>(rt: R) {
    let fallback = Fallback::new(Successes::default());
    assert_eq!(fallback.run(up(7)).await, Ok(7));
    assert_eq!(fallback.run(down()).await, Ok(1));

    let policy = Policy::builder(&rt).build().unwrap();
    assert_eq!(fallback.run(policy.run(|_| up(7))).await, Ok(7));
    assert_eq!(fallback.run(policy.run(|_| down())).await, Ok(2));
}

/// The function also gets the error of a stage, and may return it.
async fn a_fallback_function_receives_the_policys_error<R: Runtime>(rt: R) {
    let permits = ConcurrencyLimiter::new(&rt, 1).unwrap().max_waiting(0);
    let calls = Count::default();
    let asked = calls.clone();
    let fallback = Fallback::with(async move |error: PolicyError<&'static str>| {
        asked.up();
        if error.is_refused() { Ok(7) } else { Err(error) }
    });
    let retry = Retry::constant(ms(1)).max_attempts(2).any_error().build().unwrap();
    let policy = Policy::builder(&rt).retry(retry).concurrency_limit(&permits).build().unwrap();

    assert_eq!(fallback.run(policy.run(async |_: Attempt| up(1).await)).await, Ok(1));
    assert_eq!(calls.get(), 0);
    let failed = fallback.run(policy.run(async |_: Attempt| down().await)).await.unwrap_err();
    assert_eq!((failed.attempts(), failed.failed()), (2, Some(&"down")));
    let _held = permits.try_acquire().unwrap();
    assert_eq!(fallback.run(policy.run(async |_: Attempt| up(1).await)).await, Ok(7));
    assert_eq!(calls.get(), 2);
}

async fn a_wrapped_function_falls_back<R: Runtime>(rt: R) {
    let parse = Fallback::value(0).wrap(async |text: &'static str| text.parse::<u8>());
    assert_eq!(rt.spawn(parse("42")).await.unwrap(), Ok(42));
    assert_eq!(parse("x").await, Ok(0));
}

on_every_runtime!(
    seeds = 10;
    a_custom_answer_sees_each_success,
    a_fallback_function_receives_the_policys_error,
    a_wrapped_function_falls_back,
);
