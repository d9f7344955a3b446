//! Hedged requests.

use std::assert_matches;

use mtaio::policy::{
    Always, Attempt, BudgetSettings, Hedge, HedgeSettings, Policy, PolicySettings, Retry,
    RetryBudget, RetrySettings,
};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{Census, LONG, WORKER, done_or_dropped, ms, on_every_runtime, survives};

use crate::policy::Count;

async fn a_quick_response_is_not_hedged<R: Runtime>(rt: R) {
    let hedge = Hedge::after(LONG).unwrap().max_calls(5).unwrap();
    let count = Count::default();
    let calls = count.clone();
    let answer = hedge.run(&rt, async move |_: Attempt| Ok::<_, String>(calls.up()));
    assert_eq!(answer.await, Ok(1));
    let calls = count.clone();
    let failed = hedge.run(&rt, async move |_: Attempt| Err::<(), _>(calls.up())).await;
    assert_eq!(failed, Err(2), "a failure should not be hedged");
    assert_eq!(count.get(), 2);
}

async fn the_first_success_wins_and_the_others_are_dropped<R: Runtime>(rt: R) {
    let hedge = Hedge::after(ms(5)).unwrap().max_calls(3).unwrap();
    let census = Census::default();
    let (alive, clock) = (census.clone(), rt.clone());
    let answer = hedge.run(&rt, async move |attempt: Attempt| {
        let _alive = alive.enter();
        match attempt.number() {
            1 => std::future::pending().await,
            2 => {
                clock.sleep(ms(1)).await;
                Err("the second is down")
            }
            number => Ok(number),
        }
    });
    assert_eq!(answer.await, Ok(3));
    assert_eq!((census.now(), census.most()), (0, 2));
}

async fn where_all_fail_it_is_the_last_error<R: Runtime>(rt: R) {
    let hedge = Hedge::after(ms(5)).unwrap();
    let clock = rt.clone();
    let failed = hedge.run(&rt, async move |attempt: Attempt| {
        // The second call fails before the first.
        let millis = if attempt.is_first() { 100 } else { 1 };
        clock.sleep(ms(millis)).await;
        Err::<(), _>(attempt.number())
    });
    assert_eq!(failed.await, Err(1));
}

/// A write such as `DELETE` is retried after a failure, but never in flight twice.
async fn an_unhedged_call_is_repeated_one_by_one<R: Runtime>(rt: R) {
    let settings = PolicySettings {
        hedge: Some(HedgeSettings { after: ms(5), at_most: 3 }),
        timeout: Some(ms(40)),
        ..PolicySettings::default()
    };
    let policy = Policy::builder(&rt).settings(&settings, Always).unwrap().build().unwrap();
    for hedged in [false, true] {
        let (census, clock) = (Census::default(), rt.clone());
        let alive = census.clone();
        let call = async move |attempt: Attempt| {
            assert_eq!(attempt == Attempt::FIRST, attempt.is_first());
            let _alive = alive.enter();
            clock.sleep(ms(20)).await;
            if attempt.is_first() { Err("down") } else { Ok(attempt.number()) }
        };
        let result = if hedged { policy.run(call).await } else { policy.run_unhedged(call).await };
        assert_eq!((result, census.most() > 1), (Ok(2), hedged));
    }
}

async fn a_failure_waits_for_those_in_flight<R: Runtime>(rt: R) {
    let hedge = Hedge::after(ms(5)).unwrap();
    let clock = rt.clone();
    let answer = hedge.run(&rt, async move |attempt: Attempt| {
        if attempt.is_first() {
            clock.sleep(ms(60)).await;
            return Err("the first is down");
        }
        clock.sleep(ms(90)).await;
        Ok(attempt.number())
    });
    assert_eq!(answer.await, Ok(2));
}

/// The losers are dropped before the result is returned, not with the future.
async fn losers_are_dropped_before_the_result_is_returned<R: Runtime>(rt: R) {
    let hedge = Hedge::after(ms(2)).unwrap().max_calls(3).unwrap();
    let census = Census::default();
    let alive = census.clone();
    let mut answer = Box::pin(hedge.run(&rt, async move |attempt: Attempt| {
        let _alive = alive.enter();
        if attempt.number() < 3 {
            std::future::pending::<()>().await;
        }
        Ok::<_, String>(attempt.number())
    }));
    assert_eq!(answer.as_mut().await, Ok(3));
    assert_eq!((census.now(), census.most()), (0, 3));
    drop(answer);
}

async fn a_budget_that_is_used_up_grants_no_call<R: Runtime>(rt: R) {
    let budget = RetryBudget::builder(0.5).build().unwrap();
    let hedge = Hedge::after(ms(2)).unwrap().max_calls(9).unwrap().budget(&budget);
    let count = Count::default();
    for _ in 0..4 {
        let (count, clock) = (count.clone(), rt.clone());
        let answer = hedge.run(&rt, async move |_: Attempt| {
            count.up();
            clock.sleep(ms(12)).await;
            Ok::<_, String>(())
        });
        assert_eq!(answer.await, Ok(()));
    }
    assert_eq!(count.get(), 6, "expected four calls and two hedges");
    assert_eq!(budget.stats().granted, 2);
}

/// A ratio of 0.2 allows one further call in five, whether a retry or a hedge makes it.
async fn a_retry_and_a_hedge_share_one_deposit<R: Runtime>(rt: R) {
    let budget = RetryBudget::builder(0.2).build().unwrap();
    let retry = Retry::constant(ms(0)).max_attempts(9).budget(&budget).any_error().build().unwrap();
    let hedge = Hedge::after(ms(1)).unwrap().max_calls(9).unwrap().budget(&budget);
    let fixed = Policy::builder(&rt).retry(retry).hedge(hedge).build().unwrap();
    let settings = PolicySettings {
        retry: Some(RetrySettings { max_attempts: 9, first_delay: ms(1), ..Default::default() }),
        budget: Some(BudgetSettings { min_per_second: 0, ..Default::default() }),
        hedge: Some(HedgeSettings { after: ms(1), at_most: 9 }),
        breaker: None,
        ..PolicySettings::default()
    };
    let by_settings = Policy::builder(&rt).settings(&settings, Always).unwrap().build().unwrap();
    for policy in [fixed, by_settings] {
        let count = Count::default();
        for _ in 0..20 {
            let (count, clock) = (count.clone(), rt.clone());
            let failed = policy.run(async move |_| {
                count.up();
                clock.sleep(ms(3)).await;
                Err::<(), _>(())
            });
            assert!(failed.await.is_err());
        }
        assert_eq!(count.get(), 24);
    }
}

async fn a_slowdown_does_not_double_the_load<R: Runtime>(rt: R) {
    let hedge = Hedge::after(ms(2)).unwrap();
    let count = Count::default();
    let slow = async |_: Attempt| {
        count.up();
        rt.sleep(ms(5)).await;
        Ok::<_, String>(())
    };
    for _ in 0..1_000 {
        hedge.run(&rt, slow).await.unwrap();
    }
    assert_eq!(count.get(), 1_299, "expected 100 saved hedges, and then one in five calls");

    // Quick calls earn hedges for the next slow ones.
    for _ in 0..50 {
        hedge.run(&rt, async |_: Attempt| Ok::<_, String>(())).await.unwrap();
    }
    for _ in 0..10 {
        hedge.run(&rt, slow).await.unwrap();
    }
    assert_eq!(count.get(), 1_319);
}

async fn a_hedge_uses_the_retrys_budget_unless_it_has_its_own<R: Runtime>(rt: R) {
    let [shared, own] = [0.1, 0.5].map(|ratio| RetryBudget::builder(ratio).build().unwrap());
    let hedge = Hedge::after(ms(2)).unwrap();
    for hedge in [hedge.clone(), hedge.budget(&own)] {
        let retry = Retry::builder().unless_permanent().budget(&shared).build().unwrap();
        let policy = Policy::builder(&rt).retry(retry).hedge(hedge).build().unwrap();
        for _ in 0..20 {
            let slow = async |_: Attempt| {
                rt.sleep(ms(5)).await;
                anyhow::Ok(())
            };
            policy.run(slow).await.unwrap();
        }
    }
    assert_eq!((shared.stats().granted, own.stats().granted), (2, 10));
}

async fn a_wrapped_function_is_hedged<R: Runtime>(rt: R) {
    let count = Count::default();
    let calls = count.clone();
    let hedged = Hedge::after(ms(5)).unwrap().wrap(&rt, async move |text: &'static str| {
        if calls.up() == 1 {
            std::future::pending::<()>().await;
        }
        text.parse::<u8>()
    });
    assert_eq!(rt.spawn(hedged("42")).await.unwrap(), Ok(42));
    assert_eq!(count.get(), 2);
}

on_every_runtime!(
    seeds = 20;
    a_quick_response_is_not_hedged,
    losers_are_dropped_before_the_result_is_returned,
    a_wrapped_function_is_hedged,
);

mtaio_test::in_virtual_time!(
    seeds = 20;
    a_budget_that_is_used_up_grants_no_call,
    a_failure_waits_for_those_in_flight,
    an_unhedged_call_is_repeated_one_by_one,
    where_all_fail_it_is_the_last_error,
    the_first_success_wins_and_the_others_are_dropped,
    a_retry_and_a_hedge_share_one_deposit,
    a_slowdown_does_not_double_the_load,
    a_hedge_uses_the_retrys_budget_unless_it_has_its_own,
);

/// A hedge makes no more calls than it may, alone or in a policy, and none is alive after the result or
/// after a drop.
#[test]
fn no_call_outlives_the_result() {
    survives(|rt| async move {
        let census = Census::default();
        let hedge = Hedge::after(ms(3)).unwrap().max_calls(3).unwrap();
        let workers: Vec<_> = (0..3_u64)
            .map(|worker| {
                let (clock, hedge, census) = (rt.clone(), hedge.clone(), census.clone());
                rt.spawn_named(WORKER, async move {
                    let own = Census::default();
                    let (sleeper, alive) = (clock.clone(), own.clone());
                    let call = async move |_: Attempt| {
                        let _alive = (census.enter(), alive.enter());
                        let millis = sleeper.entropy() % 12;
                        sleeper.sleep(ms(millis)).await;
                        if millis < 5 { Err(millis) } else { Ok(millis) }
                    };
                    let answer = if worker == 0 {
                        hedge.run(&clock, call).await
                    } else {
                        let policy = Policy::builder(&clock).hedge(hedge).build().unwrap();
                        policy.run(call).await.map_err(|error| error.into_failed().unwrap())
                    };
                    assert_matches!(answer, Ok(5..) | Err(..5));
                    assert_eq!(own.now(), 0);
                    assert!(own.most() <= 3);
                })
            })
            .collect();
        for worker in workers {
            done_or_dropped(worker.await);
        }
        assert_eq!(census.now(), 0);
    });
}
