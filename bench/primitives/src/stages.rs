//! The overhead of a pipeline's stages and of `group_by`, beside plain futures code that neither
//! counts outcomes nor isolates panics.

use std::collections::HashMap;
use std::convert::Infallible;
use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use mtaio::pipeline::{Batch, pipeline};
use mtaio::{Runtime, RuntimeExt, StreamExt as _, Task};
use tokio::sync::mpsc;

use crate::catalog::Catalog;
use crate::harness::{Benchmark, TokioHost};
use crate::hosts::Host;
use crate::{Outcome, check};

/// Longer than any round: this timer never fires.
const LONG: Duration = Duration::from_mins(1);

/// The unread items that a group can hold.
const GROUP_CAPACITY: usize = 64;

pub(crate) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    for (length, name) in [(10, "runs of 10"), (u64::MAX, "one run")] {
        catalog.add(format!("three trivial stages, {name}"), move || Ok(trivial(host, length)));
    }
    for size in [10, 100] {
        catalog.add(format!("a batch stage of {size} items"), move || Ok(batch(host, size, None)));
    }
    for size in [10, 100] {
        let name = format!("a batch stage of {size} with `within`");
        catalog.add(name, move || Ok(batch(host, size, Some(LONG))));
    }
}

pub(crate) fn list_on_any_host<'a>(catalog: &mut Catalog<'a>, host: &'a impl Host) {
    for callers in [10, 1_000] {
        let name = format!("`Opened::process`, {callers} callers");
        catalog.add(name, move || Ok(process(host, callers)));
    }
    for keys in [10, 1_000] {
        catalog.add(format!("`group_by`, {keys} keys"), move || Ok(group_by(host, keys)));
    }
}

fn items(count: u64) -> impl Stream<Item = u64> + Unpin {
    stream::iter(0..count)
}

async fn increment(item: u64) -> Result<u64, Infallible> {
    Ok(black_box(item) + 1)
}

async fn count_items(batch: Vec<u64>) -> Result<u64, Infallible> {
    Ok(black_box(batch).len() as u64)
}

/// Divides `count` items into runs of up to `length`.
fn runs(count: u64, length: u64) -> impl Iterator<Item = u64> {
    (0..count.div_ceil(length)).map(move |run| length.min(count - run * length))
}

fn trivial(host: &TokioHost, length: u64) -> Benchmark {
    let rt = host.adapter.clone();
    let ours = host.side(move |count| {
        let rt = rt.clone();
        async move {
            let stages = pipeline::<Infallible>().then(increment).then(increment).then(increment);
            let stages = stages.build()?;
            // Otherwise, each run would set up and close the stages.
            let opened = stages.open(&rt).await?;
            for count in runs(count, length) {
                let (results, report) = stages.run(&rt, items(count)).collect().await;
                let _ = report.into_result()?;
                check("results", black_box(results).len() as u64, count)?;
            }
            Ok(opened.close().await?)
        }
    });
    let theirs = host.side(move |count| async move {
        for count in runs(count, length) {
            let results = items(count).then(increment).and_then(increment).and_then(increment);
            let results: Vec<_> = results.try_collect().await?;
            check("results", black_box(results).len() as u64, count)?;
        }
        Ok(())
    });
    Benchmark::new(ours).peer("`then` and `and_then`", None, theirs)
}

fn batch(host: &TokioHost, size: usize, within: Option<Duration>) -> Benchmark {
    let rt = host.adapter.clone();
    let ours = host.side(move |count| {
        let rt = rt.clone();
        async move {
            let batch = within.into_iter().fold(Batch::size(size), Batch::within);
            let stages = pipeline::<Infallible>().batch(batch, count_items).build()?;
            let (counts, report) = stages.run(&rt, items(count)).collect().await;
            let _ = report.into_result()?;
            check("items", counts.into_iter().sum(), count)
        }
    });

    let Some(within) = within else {
        let theirs = host.side(move |count| count_batches(items(count).chunks(size), count));
        return Benchmark::new(ours).peer("`chunks`", None, theirs);
    };
    let theirs = host.side(move |count| async move {
        let batches = tokio_stream::StreamExt::chunks_timeout(items(count), size, within);
        count_batches(batches, count).await
    });
    Benchmark::new(ours).peer("`chunks_timeout`", None, theirs)
}

async fn count_batches(batches: impl Stream<Item = Vec<u64>>, expected: u64) -> Outcome {
    let counts: Vec<_> = batches.then(count_items).try_collect().await?;
    check("items", counts.into_iter().sum(), expected)
}

/// Each call passes one item through three trivial stages.
fn process(host: &impl Host, callers: u64) -> Benchmark {
    let rt = host.adapter();
    let ours = host.timed(move |count| {
        let rt = rt.clone();
        async move {
            let stages = pipeline::<Infallible>().then(increment).then(increment).then(increment);
            let opened = Arc::new(stages.build()?.open(&rt).await?);

            let shared = Arc::clone(&opened);
            let caller = async move |calls| {
                for item in 0..calls {
                    check("as the result", shared.process(item).await?, item + 3)?;
                }
                Ok(())
            };
            in_tasks(rt, count, callers, caller).await?;
            Ok(opened.shutdown().await?)
        }
    });
    let rt = host.adapter();
    let theirs = host.timed(move |count| {
        in_tasks(rt.clone(), count, callers, async |calls| {
            for item in 0..calls {
                // Boxed, as a chain of middleware is.
                let mut result = item;
                for _ in 0..3 {
                    result = black_box(Box::pin(increment(result))).await?;
                }
                check("as the result", result, item + 3)?;
            }
            Ok(())
        })
    });
    Benchmark::new(ours).operations(100_000).peer("three boxed calls", None, theirs)
}

/// Divides `count` operations among `tasks` tasks, and waits for them.
async fn in_tasks<F>(
    rt: impl Runtime,
    count: u64,
    tasks: u64,
    body: impl FnOnce(u64) -> F + Clone,
) -> Outcome
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let share = |index| count * (index + 1) / tasks - count * index / tasks;
    for task in Vec::from_iter((0..tasks).map(|index| rt.spawn(body.clone()(share(index))))) {
        task.await??;
    }
    Ok(())
}

/// A task counts the items of each key.
fn group_by(host: &impl Host, keys: u64) -> Benchmark {
    let rt = host.adapter();
    let ours = host.timed(move |count| {
        let rt = rt.clone();
        async move {
            let groups = items(count).group_by(move |item| item % keys, GROUP_CAPACITY)?;
            let readers = groups.map(move |group| rt.spawn(group.count())).collect().await;
            check_counts(readers, count).await
        }
    });

    let rt = host.adapter();
    let theirs = host.timed(move |count| group_by_hand(rt.clone(), keys, count));
    Benchmark::new(ours).operations(100_000).peer("a map of `mpsc` channels", None, theirs)
}

async fn group_by_hand(rt: impl Runtime, keys: u64, count: u64) -> Outcome {
    let mut groups = HashMap::new();
    let mut readers = Vec::new();
    for item in 0..count {
        let group = groups.entry(item % keys).or_insert_with(|| {
            let (sender, mut receiver) = mpsc::channel(GROUP_CAPACITY);
            readers.push(rt.spawn(stream::poll_fn(move |cx| receiver.poll_recv(cx)).count()));
            sender
        });
        group.send(item).await?;
    }

    drop(groups);
    check_counts(readers, count).await
}

async fn check_counts(readers: Vec<Task<usize>>, expected: u64) -> Outcome {
    let mut count = 0;
    for reader in readers {
        count += reader.await? as u64;
    }
    check("items", count, expected)
}
