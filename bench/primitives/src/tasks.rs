//! Child tokens, observed values, and one function for many items.

use std::convert::Infallible;
use std::hint::black_box;
use std::sync::Arc;

use mtaio::callback::Callback;
use mtaio::observable::Observable;
use mtaio::{CancellationToken, TaskExecutor};
use tokio::sync::{Barrier, watch};
use tokio::task::JoinSet;

use crate::catalog::Catalog;
use crate::harness::{Benchmark, TokioHost, repeated};
use crate::{Outcome, check};

pub(crate) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    for live in [10, 100_000] {
        catalog.add(format!("child token beside {live}"), move || Ok(child_token(live)));
    }
    // A watcher on another thread could skip values.
    if host.runtime.metrics().num_workers() == 1 {
        for watchers in [1, 1_000] {
            let name = format!("`Observable`, per watcher of {watchers}");
            catalog.add(name, move || Ok(observable(host, watchers)));
        }
    }
    for items in [10, 10_000] {
        let name = format!("`TaskExecutor::map`, per item of {items}");
        catalog.add(name, move || map(host, items, None, ready));
    }
    for limit in [8, 64] {
        let name = format!("`TaskExecutor::map`, per item with a limit of {limit}");
        catalog.add(name, move || map(host, 10_000, Some(limit), ready));
    }
    for items in [10, 10_000] {
        let name = format!("`TaskExecutor::map`, per waiting item of {items}");
        catalog.add(name, move || {
            let barrier = Arc::new(Barrier::new(items));
            map(host, items, None, async move |item| waiting(&barrier, item).await)
        });
    }
}

/// Creates and drops a child, while `live` others exist.
fn child_token(live: usize) -> Benchmark {
    let parent = CancellationToken::new();
    let siblings = Vec::from_iter((0..live).map(|_| parent.child()));
    let ours = repeated(move || (parent.child(), siblings.len()));

    let parent = tokio_util::sync::CancellationToken::new();
    let siblings = Vec::from_iter((0..live).map(|_| parent.child_token()));
    let theirs = repeated(move || (parent.child_token(), siblings.len()));

    Benchmark::new(ours).peer("tokio-util", None, theirs)
}

/// Sets a value, and lets every watcher's task see it before the next one.
fn observable(host: &TokioHost, watchers: u64) -> Benchmark {
    let ours = host.side(move |count| async move {
        let value = Observable::new(0);
        let tasks = Vec::from_iter((0..watchers).map(|_| {
            let mut watch = value.watch();
            tokio::spawn(async move {
                let mut seen = 0;
                while let Some(value) = watch.changed().await {
                    seen += u64::from(black_box(*value) > 0);
                }
                seen
            })
        }));
        publish(count / watchers, move |next| value.set(next)).await;
        check_seen(tasks, count).await
    });

    let theirs = host.side(move |count| async move {
        let value = watch::Sender::new(0);
        let tasks = Vec::from_iter((0..watchers).map(|_| {
            let mut watch = value.subscribe();
            tokio::spawn(async move {
                let mut seen = 0;
                while watch.changed().await.is_ok() {
                    seen += u64::from(black_box(*watch.borrow_and_update()) > 0);
                }
                seen
            })
        }));
        publish(count / watchers, move |next| _ = value.send_replace(next)).await;
        check_seen(tasks, count).await
    });

    Benchmark::new(ours).operations(50_000).peer("tokio's `watch`", None, theirs)
}

async fn publish(values: u64, set: impl Fn(u64)) {
    for next in 1..=values {
        set(next);
        // A watcher that has used up its budget needs a second turn.
        crate::yield_once().await;
        crate::yield_once().await;
    }
}

async fn check_seen(tasks: Vec<tokio::task::JoinHandle<u64>>, expected: u64) -> Outcome {
    let mut seen = 0;
    for task in tasks {
        seen += task.await?;
    }
    check("values seen", seen, expected)
}

async fn ready(item: usize) -> Result<usize, Infallible> {
    Ok(black_box(item) * 2)
}

/// Waits until all items have begun.
async fn waiting(barrier: &Barrier, item: usize) -> Result<usize, Infallible> {
    barrier.wait().await;
    ready(item).await
}

/// Runs the items in tasks, and collects the outputs in order. The first error cancels the rest.
fn map<C, F>(host: &TokioHost, items: usize, limit: Option<usize>, call: C) -> Outcome<Benchmark>
where
    C: Callback<usize, Output = F::Output, Future = F> + Send + Sync + 'static,
    F: Future<Output = Result<usize, Infallible>> + Send + 'static,
{
    let mut executor = TaskExecutor::new(&host.adapter);
    if let Some(limit) = limit {
        executor = executor.limit(limit)?;
    }

    let our_call = call.clone();
    let ours = host.side(move |count| {
        let executor = executor.clone();
        let call = our_call.clone();
        async move {
            for _ in 0..count / items as u64 {
                let outputs = executor.map(0..items, call.clone()).await?;
                check("outputs", outputs.len() as u64, items as u64)?;
            }
            Ok(())
        }
    });

    let theirs = host.side(move |count| {
        let call = call.clone();
        async move {
            for _ in 0..count / items as u64 {
                let calls = (0..items).map(|item| call.clone().call(item));
                let outputs = join_set(calls, limit.unwrap_or(items)).await?;
                check("outputs", outputs.len() as u64, items as u64)?;
            }
            Ok(())
        }
    });

    Ok(Benchmark::new(ours).operations(20_000).peer("tokio's `JoinSet`", None, theirs))
}

async fn join_set<F>(calls: impl ExactSizeIterator<Item = F>, limit: usize) -> Outcome<Vec<usize>>
where
    F: Future<Output = Result<usize, Infallible>> + Send + 'static,
{
    let mut outputs = vec![0; calls.len()];
    let mut calls = calls.enumerate();
    let mut tasks = JoinSet::new();
    loop {
        for (index, call) in calls.by_ref().take(limit - tasks.len()) {
            tasks.spawn(async move { (index, call.await) });
        }

        let Some(ended) = tasks.join_next().await else { return Ok(outputs) };
        let (index, output) = ended?;
        outputs[index] = output?;
    }
}
