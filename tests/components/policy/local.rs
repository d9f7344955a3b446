//! Calls that are not `Send`.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{Attempt, CircuitBreaker, Endpoints, Hedge, Policy, Retry};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_smol::Smol;
use mtaio_tokio::Tokio;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The attempts and results of concurrent calls that fail, time out and are cancelled at random.
fn history(seed: u64, is_local: bool) -> Vec<String> {
    Sim::run(seed, async |rt| {
        let policy: Policy<String> = Policy::builder(&rt)
            .deadline(ms(900))
            .retry(Retry::builder().any_error().build().unwrap())
            .hedge(Hedge::after(ms(50)).unwrap())
            .breaker(&CircuitBreaker::builder(&rt).build().unwrap())
            .concurrency_limit(&ConcurrencyLimiter::new(&rt, 3).unwrap())
            .timeout(ms(100))
            .build()
            .unwrap();

        let events = Mutex::new(Vec::new());
        let record = |event| events.lock().unwrap().push(format!("{:?}: {event}", rt.now()));
        let call = async |attempt: Attempt| {
            record(format!("attempt {}", attempt.number()));
            rt.sleep(ms(rt.entropy() % 150)).await;
            if rt.entropy() % 3 == 1 { Err("down".to_owned()) } else { Ok(attempt.number()) }
        };
        join_all((0..8).map(async |_| {
            let run = if is_local {
                policy.run_local(call).boxed_local()
            } else {
                policy.run(call).boxed_local()
            };
            record(format!("{:?}", timeout(&rt, ms(rt.entropy() % 1_000), run).await));
        }))
        .await;
        events.into_inner().unwrap()
    })
}

#[test]
#[ignore = "slow"]
fn run_local_has_the_same_history_as_run() {
    for seed in 0..200 {
        let expected = history(seed, false);
        assert!(expected.len() > 8, "seed {seed} made no attempt");
        assert_eq!(history(seed, true), expected, "seed {seed}");
    }
}

async fn fail_over(rt: impl Runtime) {
    let policy =
        Policy::builder(&rt).retry(Retry::builder().any_error().build().unwrap()).build().unwrap();
    let endpoints = Endpoints::in_order(["eu", "us"]).build(&rt).unwrap();
    let tried = Rc::new(RefCell::new(Vec::new()));

    let call = async |region: Arc<&'static str>, _| {
        rt.sleep(ms(1)).await;
        tried.borrow_mut().push(*region);
        if *region == "eu" { Err("down") } else { Ok(*region) }
    };
    assert_eq!(endpoints.run_local(&policy, call).await.unwrap(), "us");
    assert_eq!(*tried.borrow(), ["eu", "us"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_local_call_fails_over_in_a_local_set() {
    let tasks = tokio::task::LocalSet::new();
    let task = tasks.spawn_local(fail_over(Tokio::current().unwrap()));
    tasks.run_until(task).await.unwrap();
}

#[test]
fn a_local_call_fails_over_in_a_local_executor() {
    let executor = smol::LocalExecutor::new();
    smol::block_on(executor.run(executor.spawn(fail_over(Smol::global()))));
}
