//! The retry budget.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::Duration;

use mtaio::policy::{Attempt, BudgetSettings, GaveUp, Retry, RetryBudget};
use mtaio::time::Jitter;
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::on_every_runtime;

use crate::policy::retry::{SECOND, ms};

on_every_runtime!(seeds = 3; callers_share_it);

const NOW: Instant = Instant::ZERO;

fn budget(ratio: f64) -> RetryBudget {
    RetryBudget::builder(ratio).build().expect("valid settings")
}

async fn callers_share_it<R: Runtime>(rt: R) {
    let budget = budget(0.5);
    let callers: Vec<_> = (0..20)
        .map(|_| {
            let (rt, budget) = (rt.clone(), budget.clone());
            rt.clone().spawn(async move {
                let retry =
                    Retry::constant(Duration::ZERO).max_attempts(9).any_error().budget(&budget);
                let retry = retry.build().expect("valid settings");
                let failed = retry.run(&rt, async |_: Attempt| Err::<(), _>(())).await;
                let failed = failed.expect_err("the call should fail");
                assert_eq!(failed.reason, GaveUp::Budget);
                failed.attempts
            })
        })
        .collect();
    let mut attempts = 0;
    for caller in callers {
        attempts += caller.await.expect("the task should finish");
    }
    assert_eq!(attempts, 20 + 10);
    let stats = budget.stats();
    assert_eq!((stats.saved, stats.granted, stats.refused), (0, 10, 20));
}

#[test]
#[ignore = "slow"]
fn the_ratio_is_exact_within_a_hundredth() {
    const CALLS: u32 = 10_000;
    for hundredths in (5..=95).step_by(5) {
        let ratio = f64::from(hundredths) / 100.0;
        // Callers that want one retry each, callers that want many, and concurrent callers.
        for (wants, at_once) in [(1, 1), (4, 1), (4, 100)] {
            let budget = budget(ratio);
            let mut granted = 0;
            for _ in 0..CALLS / at_once {
                (0..at_once).for_each(|_| budget.deposit());
                let wanted = at_once * wants;
                granted += (0..wanted).filter(|_| budget.try_withdraw(NOW)).count();
            }
            let seen = granted as f64 / f64::from(CALLS);
            assert!((seen / ratio - 1.0).abs() <= 0.01, "{seen} instead of {ratio}");
            assert_eq!(budget.stats().granted, granted as u64);
        }
    }
}

/// 2,000 callers make up to five attempts each while the service is down.
#[test]
fn retries_in_an_outage_stay_within_the_ratio() {
    const CALLERS: u64 = 2_000;
    for (seed, ratio) in [(1, 0.05), (2, 0.2), (3, 0.95)] {
        Sim::explore(Explore::new().seeds(seed..seed + 1), move |rt| async move {
            let budget = RetryBudget::builder(ratio).max_saved(10_000).build().unwrap();
            let asked = Arc::new(AtomicU64::new(0));
            let retry =
                Retry::exponential(ms(100)).jitter(Jitter::Full).max_attempts(5).any_error();
            let retry = retry.budget(&budget).build().unwrap();
            let callers: Vec<_> = (0..CALLERS)
                .map(|_| {
                    let (rt, retry, asked) = (rt.clone(), retry.clone(), Arc::clone(&asked));
                    rt.clone().spawn(async move {
                        let inner = rt.clone();
                        let down = retry.run(&rt, async move |_: Attempt| {
                            asked.fetch_add(1, Ordering::SeqCst);
                            inner.sleep(ms(10)).await;
                            Err::<(), _>("down")
                        });
                        down.await.unwrap_err();
                    })
                })
                .collect();
            for caller in callers {
                caller.await.unwrap();
            }
            let times = asked.load(Ordering::SeqCst) as f64 / CALLERS as f64;
            assert!(times <= 1.0 + ratio, "{times} times the calls");
            assert!(times >= 1.0 + ratio * 0.99, "too few retries: {times} times the calls");
        });
    }
}

#[test]
fn the_saved_balance_is_capped() {
    let budget = RetryBudget::builder(0.5).max_saved(7).build().unwrap();
    (0..10_000).for_each(|_| budget.deposit());
    assert_eq!(budget.stats().saved, 7);
    let generous = RetryBudget::builder(10.0).max_saved(7).build().unwrap();
    generous.deposit();
    assert_eq!(generous.stats().saved, 7);
    assert_eq!((0..100).filter(|_| budget.try_withdraw(NOW)).count(), 7);
    budget.deposit();
    assert!(!budget.try_withdraw(NOW));
    budget.deposit();
    assert!(budget.try_withdraw(NOW));
}

#[test]
fn new_settings_keep_the_balance_and_the_counts() {
    let budget = budget(0.5);
    (0..20).for_each(|_| budget.deposit());
    assert!(budget.try_withdraw(NOW));
    let counts = || {
        let stats = budget.stats();
        (stats.saved, stats.granted, stats.refused)
    };
    let new = BudgetSettings { ratio: 0.1, min_per_second: 0, max_saved: 50 };
    budget.apply(&new).unwrap();
    assert_eq!(counts(), (9, 1, 0));
    (0..10).for_each(|_| budget.deposit());
    assert_eq!(counts(), (10, 1, 0));
    budget.apply(&BudgetSettings { max_saved: 4, ..new }).unwrap();
    assert_eq!(counts(), (4, 1, 0));
    assert!(budget.apply(&BudgetSettings { ratio: 0.0, ..new }).is_err());
    assert_eq!((0..100).filter(|_| budget.try_withdraw(NOW)).count(), 4);
}

#[test]
fn the_minimum_rate_is_shared_by_all_callers() {
    let budget = RetryBudget::builder(0.001).min_per_second(10).build().unwrap();
    // A burst of ten, and then one every tenth of a second.
    assert_eq!((0..100).filter(|_| budget.try_withdraw(NOW)).count(), 10);
    for tenth in 1..=100 {
        let now = NOW + tenth * ms(100);
        assert_eq!((0..100).filter(|_| budget.try_withdraw(now)).count(), 1, "at {now:?}");
        assert!(!budget.try_withdraw(now + ms(99)));
    }
    // After an hour without retries, only one second's worth is available.
    let later = NOW + 3_600 * SECOND;
    assert_eq!((0..100).filter(|_| budget.try_withdraw(later)).count(), 10);
    // At the end of the clock's range, it rejects instead of overflowing.
    let last = (0..100).filter(|_| budget.try_withdraw(Instant::MAX)).count();
    assert!(last <= 10, "{last}");
}

#[test]
fn threads_withdraw_exactly_what_was_deposited() {
    const EACH: u64 = 20_000;
    let budget = RetryBudget::builder(0.3).max_saved(1_000_000).build().unwrap();
    let begin = Barrier::new(4);
    let granted: u64 = thread::scope(|scope| {
        let threads: Vec<_> = (0..4)
            .map(|_| {
                let (budget, begin) = (budget.clone(), &begin);
                scope.spawn(move || {
                    begin.wait();
                    let mut granted = 0;
                    for _ in 0..EACH {
                        budget.deposit();
                        granted += u64::from(budget.try_withdraw(NOW));
                    }
                    granted
                })
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    let stats = budget.stats();
    let paid = 4 * EACH * 3 / 10;
    assert_eq!((stats.granted, stats.granted + stats.saved), (granted, paid));
    assert_eq!(stats.granted + stats.refused, 4 * EACH);
}
