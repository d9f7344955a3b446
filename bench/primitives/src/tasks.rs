//! Child tokens, observed values, and a task for each item.

use std::convert::Infallible;
use std::hint::black_box;

use mtaio::observable::Observable;
use mtaio::{CancellationToken, TaskExecutor};
use tokio::sync::watch;

use crate::catalog::Catalog;
use crate::harness::{Benchmark, TokioHost, repeated};
use crate::{Outcome, check};

pub(crate) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    for live in [10, 100_000] {
        catalog.add(format!("child token beside {live}"), move || Ok(child_token(live)));
    }
    for watchers in [1, 1_000] {
        let name = format!("`Observable`, per watcher of {watchers}");
        catalog.add(name, move || Ok(observable(host, watchers)));
    }
    for items in [10, 10_000] {
        let name = format!("`TaskExecutor::map`, per item of {items}");
        catalog.add(name, move || Ok(map(host, items)));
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

/// Runs each item in a task of its own, and collects the outputs in order.
fn map(host: &TokioHost, items: u64) -> Benchmark {
    async fn double(item: u64) -> Result<u64, Infallible> {
        Ok(black_box(item) * 2)
    }

    let executor = TaskExecutor::new(&host.adapter);
    let ours = host.side(move |count| {
        let executor = executor.clone();
        async move {
            for _ in 0..count / items {
                check("outputs", executor.map(0..items, double).await?.len() as u64, items)?;
            }
            Ok(())
        }
    });

    let theirs = host.side(move |count| async move {
        for _ in 0..count / items {
            let tasks = Vec::from_iter((0..items).map(|item| tokio::spawn(double(item))));
            let mut outputs = Vec::with_capacity(tasks.len());
            for task in tasks {
                outputs.push(task.await??);
            }
            check("outputs", outputs.len() as u64, items)?;
        }
        Ok(())
    });

    Benchmark::new(ours).operations(20_000).peer("`tokio::spawn`", None, theirs)
}
