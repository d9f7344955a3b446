use std::assert_matches;
use std::future::ready;
use std::io;
use std::sync::Arc;

use futures_util::FutureExt;
use mtaio::Runtime;
use mtaio::batch::{Batcher, BatcherError};
use mtaio::policy::{
    Always, BudgetSettings, Endpoints, Policy, PolicySettings, Retry, RetryBudget, RetrySettings,
};
use mtaio_threads::{Counter, NEVER, check, on_threads, race, switch};

#[test]
fn calls_fail_over_while_the_endpoints_are_replaced() {
    check(async |rt| {
        let hosts = Endpoints::in_order(["down", "old"]).build(&rt)?;
        let policy = Policy::builder(&rt).retry(Retry::builder().any_error().build()?).build()?;
        let call = async |host: Arc<&str>, _| match *host {
            "down" => Err(io::Error::other("connection refused")),
            _ => Ok(()),
        };

        race!(
            on_threads([(); 2], async |()| hosts.run(&policy, call).await.unwrap()),
            hosts.replace(["down", "new"]).unwrap(),
        );
        Ok(())
    });
}

#[test]
fn a_call_gets_the_first_or_the_new_settings_and_a_later_one_the_new() {
    check(async |rt| {
        let settings = |max_attempts| PolicySettings {
            deadline: None,
            retry: Some(RetrySettings { max_attempts, ..RetrySettings::default() }),
            budget: None,
            timeout: None,
            ..PolicySettings::default()
        };
        let policy = Policy::builder(&rt).settings(&settings(1), Always)?.build()?;
        let count_attempts = async || {
            let attempts = Counter::default();
            policy.run(|_| ready(Err::<(), _>(attempts.increment()))).await.unwrap_err();
            attempts.get()
        };

        let (during, after) = race!(count_attempts().await, {
            policy.apply(&settings(3)).unwrap();
            count_attempts().await
        });
        assert_matches!(during, 1 | 3, "{during} attempts");
        assert_eq!(after, 3);
        Ok(())
    });
}

#[test]
fn each_caller_of_a_batcher_gets_its_own_result() {
    check(async |rt| {
        let echo = async |ids: Vec<u32>| ids.into_iter().map(Ok::<_, ()>).collect::<Vec<_>>();
        let batcher = Batcher::builder_in_order(&rt, echo).max_size(2).build()?;

        let (results, _) = race!(
            on_threads([1, 2], async |id| batcher.call(id).await.unwrap()),
            batcher.call(3).now_or_never(),
        );
        assert_eq!(results, [1, 2]);
        Ok(())
    });
}

#[test]
fn a_batchers_call_wakes_its_latest_waker_while_a_queued_call_is_cancelled() {
    check(async |rt| {
        let echo = async |ids: Vec<u32>| ids.into_iter().map(Ok::<_, ()>).collect::<Vec<_>>();
        let batcher = Batcher::builder_in_order(&rt, echo).max_size(1).concurrency(1);
        let batcher = batcher.timeout(NEVER).build()?;

        let mut moved = batcher.call(1);
        assert!((&mut moved).now_or_never().is_none());
        let (first, _, last) =
            race!(moved.await, batcher.call(2).now_or_never(), batcher.call(3).await);
        assert_eq!((first, last), (Ok(1), Ok(3)));
        batcher.shutdown().await;
        Ok(())
    });
}

#[test]
fn a_batchers_shutdown_sends_and_awaits_every_accepted_input() {
    check(async |rt| {
        let written = Counter::default();
        let counted = written.clone();
        let write = async move |ids: Vec<u32>| {
            switch();
            ids.iter().map(|_| Ok::<_, ()>(counted.increment())).collect::<Vec<_>>()
        };
        let batcher =
            Batcher::builder_in_order(&rt, write).max_size(2).max_delay(NEVER).concurrency(1);
        let batcher = batcher.timeout(NEVER).build()?;

        let (results, by_the_end) =
            race!(on_threads([1, 2, 3], async |id| batcher.call(id).await), {
                batcher.shutdown().await;
                written.get()
            });
        assert!(results.iter().all(|result| matches!(result, Ok(_) | Err(BatcherError::ShutDown))));
        assert_eq!(results.iter().flatten().count(), by_the_end as usize);
        Ok(())
    });
}

#[test]
fn a_full_budget_takes_deposits_again_after_a_withdrawal() {
    check(async |rt| {
        let budget = RetryBudget::builder(1.0).min_per_second(0).max_saved(2).build()?;
        budget.deposit();

        race!(budget.deposit(), assert!(budget.try_withdraw(rt.now())));
        budget.deposit();
        assert_eq!(budget.stats().saved, 2);
        Ok(())
    });
}

#[test]
fn a_full_budget_takes_deposits_again_after_it_is_enlarged() {
    check(async |_| {
        let budget = RetryBudget::builder(1.0).max_saved(1).build()?;
        let larger = BudgetSettings { ratio: 1.0, min_per_second: 0, max_saved: 2 };

        race!(budget.deposit(), budget.apply(&larger).unwrap());
        budget.deposit();
        assert_eq!(budget.stats().saved, 2);
        Ok(())
    });
}
