//! Jobs on a Redis server: pushed one by one, run, and confirmed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use apalis::layers::WorkerBuilderExt;
use apalis::prelude::{TaskSink, WorkerBuilder, WorkerContext};
use apalis_redis::{Config, RedisStorage};
use futures::future::try_join_all;
use mtaio_bench::plain_load::{CONCURRENCY, payload, push_and_run, redis_jobs};
use mtaio_bench::redis_server::RedisServer;
use mtaio_jobs::JobQueue;

use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost};

/// apalis moves all waiting jobs in one call, which fails above about 8,000.
const JOBS: u64 = 5_000;

pub(super) fn benchmark(host: &TokioHost, server: &Arc<RedisServer>) -> Outcome<Benchmark> {
    let benchmark = Benchmark::new(ours(host, server)?).operations(JOBS).max_rounds(7);
    let without_locks = theirs(host, server, false)?;
    let benchmark =
        benchmark.peer("apalis-redis without locks", Some(Target::Wall(1.2)), without_locks);
    Ok(benchmark.peer("apalis-redis with locks, its default", None, theirs(host, server, true)?))
}

fn ours(host: &TokioHost, server: &Arc<RedisServer>) -> Outcome<Side> {
    let store = redis_jobs(&host.adapter, &server.url())?;
    let queue = JobQueue::builder("ours").build(&host.adapter, store)?;
    let running = Arc::clone(server);
    Ok(host.side(move |count| {
        let (queue, running) = (queue.clone(), Arc::clone(&running));
        async move {
            push_and_run(&queue, count).await?;
            drop(running);
            Ok(())
        }
    }))
}

/// With large batches, as its documentation recommends for many short jobs, and without the events that it stores by
/// default. Its fetch is atomic with or without `lock_tasks`, whose script scans the backlog for each job.
fn theirs(host: &TokioHost, server: &Arc<RedisServer>, has_locks: bool) -> Outcome<Side> {
    let connection = host.runtime.block_on(apalis_redis::connect(server.url()))?;
    let config = Config::default().queue(format!("theirs {has_locks}")).batch_size(100);
    let config = config.lock_tasks(has_locks).emit_events(false);
    let storage = RedisStorage::<String>::new(connection).with_config(config);
    let (running, rounds) = (Arc::clone(server), AtomicU64::new(0));
    Ok(host.side(move |count| {
        let (storage, running) = (storage.clone(), Arc::clone(&running));
        // The server still knows the worker of the last round.
        let name = format!("worker {}", rounds.fetch_add(1, Ordering::Relaxed));
        async move {
            try_join_all((0..CONCURRENCY).map(|caller| {
                let mut storage = storage.clone();
                async move {
                    for job in (caller..count).step_by(CONCURRENCY as usize) {
                        storage.push(payload(job)).await.map_err(|error| error.to_string())?;
                    }
                    Ok::<(), String>(())
                }
            }))
            .await?;
            let left = Arc::new(AtomicU64::new(count));
            let worker =
                WorkerBuilder::new(name).backend(storage).concurrency(CONCURRENCY as usize);
            let worker = worker.build(move |_: String, worker: WorkerContext| {
                let left = Arc::clone(&left);
                async move {
                    let is_last = left.fetch_sub(1, Ordering::Relaxed) == 1;
                    if is_last { worker.stop() } else { Ok(()) }
                }
            });
            worker.run().await?;
            drop(running);
            Ok(())
        }
    }))
}
