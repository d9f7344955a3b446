//! The same work as a pipeline, and with four alternatives. Each side collects its results.

mod ours;
mod with_futures;
mod with_par_stream;
mod with_pumps;
mod with_tasks;

use std::hint::black_box;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost};

pub(super) const CONCURRENCY: usize = 64;
const BATCH: usize = 100;
const LOOKAHEAD: usize = 4_096;

#[derive(Clone, Copy)]
enum Work {
    /// Three stages of [`increment`].
    Trivial,
    /// Concurrent calls of [`wait_once`], in any order.
    Concurrent,
    /// Batches for [`sum`].
    Batches,
    /// Concurrent calls of [`long_tail`], in order. `held` limits the calls and the results that
    /// wait for an earlier one, together.
    Ordered { held: usize },
}

pub(super) fn list<'a>(catalog: &mut Catalog<'a>, hosts: &'a [TokioHost; 2]) {
    for host in hosts {
        let name = |work| format!("{work}, {}", host.name);
        let ordered =
            |held, items| Ok(compare(host, Work::Ordered { held }).operations(items).max_rounds(5));

        catalog.add(name("three trivial stages"), || Ok(compare(host, Work::Trivial)));
        catalog.add(name("64 concurrent calls"), || Ok(compare(host, Work::Concurrent)));
        catalog.add(name("batches of 100"), || Ok(compare(host, Work::Batches)));
        catalog.add(name("ordered long tail"), move || ordered(CONCURRENCY, 1_000));
        catalog.add(name("ordered long tail with lookahead"), move || ordered(LOOKAHEAD, 10_000));
    }
}

fn compare(host: &TokioHost, work: Work) -> Benchmark {
    let rt = host.adapter.clone();
    let ours = checked(host, work, move |work, items| ours::run(rt.clone(), work, items));
    // On several threads, the alternatives vary too much for a target.
    let (futures, tasks) = match (host.name, work) {
        ("current_thread", Work::Trivial | Work::Batches) => (None, Some(Target::Cpu(0.5))),
        ("current_thread", Work::Concurrent) => (Some(Target::Cpu(2.5)), None),
        _ => (None, None),
    };
    Benchmark::new(ours)
        .peer("futures", futures, checked(host, work, with_futures::run))
        .peer("tasks and channels", tasks, checked(host, work, with_tasks::run))
        .peer("pumps", None, checked(host, work, with_pumps::run))
        .peer("par-stream", None, checked(host, work, with_par_stream::run))
}

/// Runs the work on the numbers from 0 to `items`, and fails unless the results are right.
fn checked<F>(host: &TokioHost, work: Work, run: impl Fn(Work, u64) -> F + 'static) -> Side
where
    F: Future<Output = Outcome<Vec<u64>>> + Send + 'static,
{
    host.side(move |items| {
        let run = run(work, items);
        async move {
            let results = run.await?;
            let inputs: u64 = (0..items).sum();
            let is_right = match work {
                Work::Trivial => results.into_iter().eq(3..items + 3),
                Work::Concurrent => results.into_iter().sum::<u64>() == inputs,
                Work::Batches => {
                    results.len() as u64 == items.div_ceil(BATCH as u64)
                        && results.into_iter().sum::<u64>() == inputs
                }
                Work::Ordered { .. } => results.into_iter().eq(0..items),
            };
            if is_right { Ok(()) } else { Err("a side returned the wrong results".into()) }
        }
    })
}

async fn increment(item: u64) -> u64 {
    black_box(item) + 1
}

pub(super) async fn wait_once(item: u64) -> u64 {
    tokio::task::yield_now().await;
    item
}

async fn sum(batch: Vec<u64>) -> u64 {
    black_box(batch).into_iter().sum()
}

async fn long_tail(item: u64) -> u64 {
    let millis = if item.is_multiple_of(100) { 40 } else { 1 };
    tokio::time::sleep(Duration::from_millis(millis)).await;
    item
}

/// For alternatives that have a single limit for calls and results. It holds the calls to
/// [`CONCURRENCY`], if that limit doesn't.
async fn limited_long_tail(item: u64, held: usize) -> u64 {
    static CALLS: Semaphore = Semaphore::const_new(CONCURRENCY);
    let _permit = if held > CONCURRENCY { CALLS.acquire().await.ok() } else { None };
    long_tail(item).await
}
