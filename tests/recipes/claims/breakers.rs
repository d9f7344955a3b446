//! What counts as a failure, according to "Circuit breakers" and "Policies".

use futures::future::join_all;
use mtaio::GiveUp;
use mtaio::limit::{Rate, RateLimiter};
use mtaio::policy::{CircuitBreaker, Policy};
use mtaio_sim::Sim;

use crate::support::SECOND;

#[test]
fn waiting_for_a_limiter_opens_the_breaker_only_inside_the_call() {
    assert_eq!(openings(Wait::AsStage, |limiter| limiter), 0);
    assert_eq!(openings(Wait::InCall, |limiter| limiter), 1);
}

#[test]
fn rejections_of_a_limiter_open_the_breaker_only_inside_the_call() {
    let impatient = |limiter: RateLimiter| limiter.max_wait(SECOND / 2).unwrap();
    assert_eq!(openings(Wait::AsStage, impatient), 0);
    assert_eq!(openings(Wait::InCall, impatient), 1);
}

#[test]
fn a_give_up_is_no_failure_unless_the_predicate_says_otherwise() {
    Sim::run(0, async |rt| {
        let not_found = async || Err::<(), anyhow::Error>(GiveUp::new("404").into());
        let plain = CircuitBreaker::builder(&rt).build().unwrap();
        let strict = CircuitBreaker::builder(&rt).build().unwrap();

        for _ in 0..10 {
            plain.run(not_found()).await.unwrap_err();
            strict.run_with(not_found(), |_| true).await.unwrap_err();
        }
        assert_eq!(plain.stats().opened, 0);
        assert_eq!(strict.stats().opened, 1);
    });
}

/// Where a call waits for its limiter.
enum Wait {
    AsStage,
    InCall,
}

/// Makes more calls to a healthy service than its limiter admits before their timeout.
fn openings(wait: Wait, configure: impl Fn(RateLimiter) -> RateLimiter) -> u64 {
    Sim::run(0, async |rt| {
        let limiter = configure(RateLimiter::new(&rt, Rate::per_second(2).unwrap(), 1).unwrap());
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();

        let results = match wait {
            Wait::AsStage => {
                // Only a deadline covers the wait for a limiter stage.
                let builder = Policy::builder(&rt).deadline(SECOND).breaker(&breaker);
                let policy = builder.rate_limit(&limiter).timeout(SECOND).build().unwrap();
                join_all((0..50).map(|_| policy.run(async |_| anyhow::Ok(())))).await
            }
            Wait::InCall => {
                let policy =
                    Policy::builder(&rt).breaker(&breaker).timeout(SECOND).build().unwrap();
                let call = async |_| anyhow::Ok(limiter.acquire().await?);
                join_all((0..50).map(|_| policy.run(call))).await
            }
        };
        assert!(results.iter().filter(|result| result.is_err()).count() > 40);
        breaker.stats().opened
    })
}
