use std::convert::Infallible;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use mtaio::batch::Batcher;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::queue::Overflow;
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, ResourceScope, StreamExt as _, TaskExecutor};
use mtaio_runtime::{Runtime, RuntimeExt};

use super::waiting;
use crate::measure::Part;

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn parts() -> Vec<Part> {
    vec![
        Part::new("cancellation: children", 1_000, |_, n| async move {
            let token = CancellationToken::new();
            drop((0..n).map(|_| token.child()).collect::<Vec<_>>());
            Ok(token)
        }),
        Part::new("cancellation: a child of each child", 1_000, |_, n| async move {
            let mut token = CancellationToken::new();
            for _ in 0..n {
                token = token.child();
            }
            Ok(token)
        }),
        Part::new("cancellation: waiters", 1_000, |_, n| async move {
            let token = CancellationToken::new();
            drop(waiting((0..n).map(|_| token.cancelled())));
            Ok(token)
        }),
        Part::new("(tasks of tokio)", 1_000, |_, n| async move {
            let tasks: Vec<_> = (0..n).map(|_| tokio::spawn(tokio::task::yield_now())).collect();
            for task in tasks {
                task.await?;
            }
            Ok(())
        }),
        Part::new("executor: tasks", 1_000, |rt, n| async move {
            let executor = TaskExecutor::new(&rt);
            let tasks: Vec<_> = (0..n).map(|_| executor.spawn(rt.yield_now())).collect();
            for task in tasks {
                task.await?;
            }
            Ok(executor)
        }),
        Part::new("executor: gathered futures", 1_000, |rt, n| async move {
            let executor = TaskExecutor::new(&rt);
            executor.gather((0..n).map(|_| rt.yield_now())).values().await?;
            Ok(executor)
        }),
        Part::new("timers: sleeping tasks", 1_000, |rt, n| async move {
            let start = rt.now();
            let tasks: Vec<_> = (0..n)
                .map(|at| {
                    rt.spawn(rt.sleep_until(start + SECOND + Duration::from_micros(at as u64)))
                })
                .collect();
            for task in tasks {
                task.await?;
            }
            Ok(())
        }),
        Part::new("scope: resources", 100, |rt, n| async move {
            let scope = ResourceScope::new(&rt);
            for at in 0..n {
                let _resource = scope.defer(format!("file {at}"), async || ());
            }
            scope.close().await?;
            Ok(())
        }),
        Part::new("supervisor: tasks", 100, |rt, n| async move {
            let stop = CancellationToken::new();
            let tasks = Supervisor::new(&rt, &stop);
            for at in 0..n {
                let stop = stop.clone();
                tasks.spawn(format!("task {at}"), move || stop.cancelled());
            }
            rt.yield_now().await;
            tasks.shutdown(SECOND).await?;
            Ok(())
        }),
        Part::new("supervisor: tasks that fail once", 200, |rt, n| async move {
            let tasks = Supervisor::new(&rt, &CancellationToken::new());
            for at in 0..n {
                let mut failure = Some("no connection");
                let task = move || std::future::ready(failure.take().map_or(Ok(()), Err));
                tasks.try_spawn_until_ok(format!("task {at}"), task);
            }
            rt.sleep(60 * SECOND).await;
            tasks.shutdown(SECOND).await?;
            Ok(tasks)
        }),
        Part::new("batcher: callers", 1_000, |rt, n| async move {
            let same = async |items: Vec<usize>| {
                items.into_iter().map(Ok::<_, Infallible>).collect::<Vec<_>>()
            };
            let batcher = Batcher::builder_in_order(&rt, same).max_size(n).build()?;
            let calls: Vec<_> = (0..n).map(|item| rt.spawn(batcher.call(item))).collect();
            for call in calls {
                call.await??;
            }
            Ok(batcher)
        }),
        Part::new("stream: groups", 1_000, |_, n| async move {
            let mut groups = stream::iter(0..n).group_by(|item| *item, 1)?;
            let all: Vec<_> = groups.by_ref().collect().await;
            drop(all);
            Ok(groups)
        }),
        Part::new("stream: copies", 100, |_, n| async move {
            for copy in stream::iter(0..10).broadcast(n, Overflow::Block(16))? {
                copy.count().await;
            }
            Ok(())
        }),
        Part::new("pipeline: items at once", 1_000, |rt, n| async move {
            let later = rt.clone();
            let same = pipeline::<Infallible>()
                .map_async(Parallel::unordered(n), async move |item: usize| {
                    later.yield_now().await;
                    Ok::<_, Infallible>(item)
                })
                .build()?;
            let _report = same.run(&rt, stream::iter(0..n)).await.into_result()?;
            Ok(same)
        }),
        Part::new("pipeline: items in a buffer", 1_000, |rt, n| async move {
            let later = rt.clone();
            let same = pipeline::<Infallible>()
                .map(|item: usize| item)
                .buffer(n)
                .then(async move |item: usize| {
                    later.yield_now().await;
                    Ok::<_, Infallible>(item)
                })
                .build()?;
            let _report = same.run(&rt, stream::iter(0..n)).await.into_result()?;
            Ok(same)
        }),
    ]
}
