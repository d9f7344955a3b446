//! The results that a policy reports to limiters and breakers.

use std::future::{pending, ready};
use std::sync::{Arc, Mutex};

use mtaio::RuntimeExt;
use mtaio::limit::{
    AcquireError, ConcurrencyLimiter, Limiter, Outcome, Rate, RateLimiter, TryAcquireError,
    WeightError,
};
use mtaio::policy::{Attempt, CircuitBreaker, Limit, Policy, Retry};
use mtaio::time::Deadline;
use mtaio_sim::Sim;
use mtaio_test::{LONG, ms};

/// Admits any weight up to 3, and records how its calls end.
#[derive(Clone, Default)]
struct Told(Arc<Mutex<Vec<Entry>>>);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Entry {
    Completed(Outcome),
    Refunded(u32),
    Dropped,
}

struct Held(Option<Told>);

impl Told {
    fn write(&self, entry: Entry) {
        self.0.lock().unwrap().push(entry);
    }

    fn take(&self) -> Vec<Entry> {
        std::mem::take(&mut *self.0.lock().unwrap())
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if let Some(told) = self.0.take() {
            told.write(Dropped);
        }
    }
}

impl Limiter for Told {
    type Permit<'a> = Held;

    fn try_acquire_many(&self, weight: u32) -> Result<Held, TryAcquireError> {
        WeightError::check(weight, 3)?;
        Ok(Held(Some(self.clone())))
    }

    fn acquire_many(&self, weight: u32) -> impl Future<Output = Result<Held, AcquireError>> + Send {
        let held = Held(Some(self.clone()));
        ready(WeightError::check(weight, 3).map(|()| held).map_err(AcquireError::from))
    }

    fn refund(&self, mut permit: Held, weight: u32) {
        permit.0.take();
        self.write(Refunded(weight));
    }

    fn complete(&self, mut permit: Held, outcome: Outcome) {
        permit.0.take();
        self.write(Completed(outcome));
    }
}

use Entry::{Completed, Dropped, Refunded};

#[test]
fn a_limiter_receives_the_outcome_of_each_attempt() {
    Sim::run(0, async |rt| {
        let told = Told::default();
        let limit = Limit::new(&told).learning(|status: &u16| match status {
            503 => Outcome::Overload,
            _ => Outcome::Ignore,
        });
        let retry = Retry::constant(ms(1)).max_attempts(4).any_error().build().unwrap();
        let policy = Policy::builder(&rt).retry(retry).limit(limit).timeout(ms(5)).build().unwrap();
        let answer = policy.run(async |attempt: Attempt| match attempt.number() {
            1 => Err(503),
            2 => Err(404),
            3 => pending().await,
            _ => Ok(()),
        });
        assert_eq!(answer.await, Ok(()));
        let outcomes = [Outcome::Overload, Outcome::Ignore, Outcome::Overload, Outcome::Success];
        assert_eq!(told.take(), outcomes.map(Completed));
    });
}

#[test]
fn errors_are_ignored_by_default() {
    Sim::run(0, async |rt| {
        let told = Told::default();
        let policy = Policy::builder(&rt).concurrency_limit(&told).build().unwrap();
        assert!(policy.run(async |_| Err::<(), _>("busy")).await.is_err());
        assert_eq!(told.take(), [Completed(Outcome::Ignore)]);
    });
}

#[test]
fn a_call_that_is_not_made_is_refunded_with_its_weight() {
    Sim::run(0, async |rt| {
        let told = Told::default();
        let permits = ConcurrencyLimiter::new(&rt, 1).unwrap().max_waiting(0);
        let limit = Limit::new(&told).weight(2);
        let policy = Policy::builder(&rt).limit(limit).concurrency_limit(&permits).build().unwrap();
        let held = permits.try_acquire().unwrap();
        assert!(policy.run(async |_| Ok::<_, ()>(())).await.is_err());
        assert_eq!(told.take(), [Refunded(2)]);
        drop(held);
        assert!(policy.run(async |_| Ok::<_, ()>(())).await.is_ok());
        assert_eq!(told.take(), [Completed(Outcome::Success)]);

        let heavy = Policy::builder(&rt).limit(Limit::new(&told).weight(4)).build().unwrap();
        assert!(heavy.run(async |_| Ok::<_, ()>(())).await.unwrap_err().is_refused());
    });
}

/// The wait would look like a slow service to an adaptive limiter.
#[test]
fn a_wait_for_an_inner_limiter_is_not_feedback() {
    Sim::run(0, async |rt| {
        let told = Told::default();
        let rate = RateLimiter::new(&rt, Rate::per_second(50).unwrap(), 1).unwrap();
        let policy =
            Policy::builder(&rt).concurrency_limit(&told).rate_limit(&rate).build().unwrap();
        for outcome in [Outcome::Success, Outcome::Ignore] {
            assert!(policy.run(async |_| Ok::<_, ()>(())).await.is_ok());
            assert_eq!(told.take(), [Completed(outcome)]);
        }
        // A rejection by the inner limiter refunds the admission.
        let impatient = rate.clone().max_wait(ms(5)).unwrap();
        let policy = Policy::builder(&rt).concurrency_limit(&told).rate_limit(&impatient);
        let policy = policy.build().unwrap();
        assert!(policy.run(async |_| Ok::<_, ()>(())).await.unwrap_err().is_refused());
        assert_eq!(told.take(), [Refunded(1)]);

        // A limiter that ignores the deadline is cut off by it.
        let policy = Policy::builder(&rt).deadline(ms(5)).concurrency_limit(&told);
        let policy = policy.rate_limit(&Endless(rate)).build().unwrap();
        let late = policy.run(async |_| Ok::<_, String>(())).await.unwrap_err();
        let message = "not done by the deadline, after 5ms, while waiting for a limiter";
        assert_eq!((late.is_refused(), late.to_string().as_str()), (true, message));
        assert_eq!(told.take(), [Dropped]);
    });
}

/// If the limiter were only notified of timeouts, its limit would fall to 1 and stay there.
#[test]
fn a_call_with_a_free_token_has_not_waited() {
    Sim::run(0, async |rt| {
        let told = Told::default();
        let tenant = || {
            let rate = RateLimiter::new(&rt, Rate::per_second(50).unwrap(), 1).unwrap();
            let policy = Policy::builder(&rt).concurrency_limit(&told).rate_limit(&rate);
            policy.timeout(ms(5)).build().unwrap()
        };
        let policy = tenant();
        for (success, overload) in
            [(Outcome::Success, Outcome::Ignore), (Outcome::Ignore, Outcome::Ignore)]
        {
            assert!(policy.run(async |_| Ok::<_, ()>(())).await.is_ok());
            assert_eq!(told.take(), [Completed(success)]);
            let late = policy.run(async |_| pending::<Result<(), ()>>().await).await;
            assert!(!late.unwrap_err().is_refused());
            assert_eq!(told.take(), [Completed(overload)], "a timeout after a wait");
        }
        let late = tenant().run(async |_| pending::<Result<(), ()>>().await).await;
        assert!(late.is_err());
        assert_eq!(told.take(), [Completed(Outcome::Overload)], "a timeout without a wait");
    });
}

/// Admits one call. All others wait, whatever their deadline.
#[derive(Clone)]
struct Endless(RateLimiter);

impl Limiter for Endless {
    type Permit<'a> = ();

    fn try_acquire_many(&self, weight: u32) -> Result<(), TryAcquireError> {
        self.0.try_acquire_many(weight)
    }

    fn acquire_many(&self, _weight: u32) -> impl Future<Output = Result<(), AcquireError>> + Send {
        pending()
    }

    fn refund(&self, (): (), _weight: u32) {}
}

/// An admission is refunded only if no attempt was made.
#[test]
fn an_admission_is_refunded_only_if_no_attempt_was_made() {
    Sim::run(0, async |rt| {
        let (told, daily) = (Told::default(), Rate::per_day(1).unwrap());
        let [ada, bob] = [(); 2].map(|()| RateLimiter::new(&rt, daily, 1).unwrap());
        let retry = Retry::constant(ms(1)).max_attempts(3).any_error().build().unwrap();
        let endless = Endless(RateLimiter::new(&rt, daily, 1).unwrap());
        let policy = |tenant: &RateLimiter| {
            let policy = Policy::builder(&rt).concurrency_limit(&told).rate_limit(tenant);
            policy
                .deadline(ms(20))
                .retry(retry.clone())
                .concurrency_limit(&endless)
                .build()
                .unwrap()
        };
        // The first attempt fails, and the second one waits at the deadline.
        let error = policy(&ada).run(async |_| Err::<(), _>("busy")).await.unwrap_err();
        assert!(error.elapsed().is_some() && !error.is_refused(), "{error}");
        assert_eq!(told.take(), [Completed(Outcome::Ignore)]);
        assert!(ada.try_acquire().is_err(), "the token should be spent");
        // Here the first attempt waits.
        let error = policy(&bob).run(async |_| Err::<(), _>("busy")).await.unwrap_err();
        assert!(error.elapsed().is_some() && error.is_refused(), "{error}");
        assert_eq!(told.take(), [Refunded(1)]);
        assert!(bob.try_acquire().is_ok(), "the token should be refunded");

        // All attempts are rejected.
        let full = ConcurrencyLimiter::new(&rt, 1).unwrap().max_waiting(0);
        let policy = Policy::builder(&rt).concurrency_limit(&told).retry(retry);
        let policy = policy.concurrency_limit(&full).build().unwrap();
        let _held = full.try_acquire().unwrap();
        let error = policy.run(async |_| Err::<(), _>("busy")).await.unwrap_err();
        assert_eq!((error.attempts(), told.take()), (3, vec![Refunded(1)]));
    });
}

/// A caller that cancels or reaches its deadline says nothing about the service's health.
#[test]
fn a_callers_own_deadline_is_not_a_failure_of_the_service() {
    Sim::run(0, async |rt| {
        let told = Told::default();
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        let policy = Policy::builder(&rt)
            .breaker(&breaker)
            .concurrency_limit(&told)
            .timeout(LONG)
            .build()
            .unwrap();
        for _ in 0..2 {
            let call = policy.run(async |_| pending::<Result<(), ()>>().await);
            let late = Deadline::after(&rt, ms(5)).run(&rt, call).await;
            assert!(late.is_err() || late.is_ok_and(|answer| answer.is_err()));
        }
        assert_eq!(breaker.stats().calls, 0);
        let entries = told.take();
        assert!(entries.iter().all(|entry| matches!(entry, Completed(Outcome::Ignore) | Dropped)));
        assert_eq!(entries.len(), 2);

        let dropped = rt.spawn({
            let policy = policy.clone();
            async move { policy.run(async |_| pending::<Result<(), ()>>().await).await }
        });
        rt.run_until_stalled().await;
        drop(dropped);
        rt.run_until_stalled().await;
        assert_eq!((told.take(), breaker.stats().calls), (vec![Dropped], 0));

        // But a timeout of an inner stage is a failure.
        let short = Policy::builder(&rt)
            .breaker(&breaker)
            .concurrency_limit(&told)
            .timeout(ms(5))
            .build()
            .unwrap();
        assert!(short.run(async |_| pending::<Result<(), ()>>().await).await.is_err());
        assert_eq!(told.take(), [Completed(Outcome::Overload)]);
        assert_eq!((breaker.stats().calls, breaker.stats().failures), (1, 1));
    });
}
