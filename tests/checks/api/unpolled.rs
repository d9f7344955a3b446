//! A call that is no longer polled holds up no other call, with the listed exceptions.

#![allow(clippy::unwrap_used, reason = "these are tests")]

use std::cell::Cell;
use std::io;
use std::sync::Arc;

use futures::{FutureExt, StreamExt as _, TryStreamExt, stream};
use mtaio::batch::{BatchWriter, Batcher, Debouncer};
use mtaio::cache::{DistributedCache, FaultNode, LayeredCache, MemoryNode, NodeFaults, TtlCache};
use mtaio::event::{Event, EventEmitter, Topics};
use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, AdaptiveRateLimiter, ConcurrencyLimiter, KeyedRateLimiter,
    Limiter, Rate, RateLimiter, ResourceLimiter, Window, WindowLimiter, acquire_all,
};
use mtaio::observable::Observable;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::policy::{CircuitBreaker, Endpoints, Policy, Retry};
use mtaio::queue::{Latch, Overflow, Queue};
use mtaio::supervisor::Supervisor;
use mtaio::time::timeout;
use mtaio::{CancellationToken, ResourceScope, Runtime, RuntimeExt, StreamExt, TaskExecutor};
use mtaio_runtime::DynRuntime;
use mtaio_sim::Sim;
use mtaio_test::unpolled::{EXCEPTIONS, Sweep};
use mtaio_test::{LONG, in_virtual_time, ms};

in_virtual_time!(
    seeds = 5;
    limiters,
    policies,
    caches,
    queues_and_events,
    batch_writers,
    tasks_and_pipelines,
    for_each_and_tasks_avoid_the_deadlock_of_a_loop,
);

fn work(rt: &DynRuntime) -> impl Future<Output = io::Result<u32>> + Send + use<> {
    rt.sleep(ms(5)).map(|()| Ok(1))
}

/// Runs `action` once the calls are waiting.
fn soon(rt: &DynRuntime, action: impl Future<Output = ()> + Send + 'static) {
    rt.spawn(rt.sleep(ms(5)).then(|()| action).boxed()).detach();
}

/// For operations that can't fail.
const fn ok<T>(output: T) -> io::Result<T> {
    Ok(output)
}

fn rate() -> Rate {
    Rate::per_second(100).unwrap()
}

fn tokens(rt: &DynRuntime) -> RateLimiter {
    RateLimiter::new(rt, rate(), 1).unwrap()
}

/// Ten permits, which are all in use for a moment.
fn permits(rt: &DynRuntime) -> ConcurrencyLimiter {
    let limiter = ConcurrencyLimiter::new(rt, 10).unwrap();
    let all = limiter.try_acquire_many_owned(10).unwrap();
    soon(rt, async move { drop(all) });
    limiter
}

async fn acquire<L: Limiter>(limiter: &L) -> Result<(), mtaio::limit::AcquireError> {
    limiter.acquire_many(1).await.map(drop)
}

async fn limiters(rt: DynRuntime) {
    let rt = &rt;
    let window = |window| WindowLimiter::new(rt, window, 1).unwrap();
    let keyed = async || KeyedRateLimiter::<u32>::new(rt, rate(), 1).unwrap();
    let adaptive_rate = || AdaptiveRateLimiter::<u32>::new(rt).initial(rate()).unwrap();
    let adaptive_concurrency = async || {
        let limiter = AdaptiveConcurrency::new(rt, Adaptation::new().start(10)).unwrap();
        let holder = limiter.clone();
        let work = work(rt);
        let hold = async move {
            let _all = holder.try_acquire_many(10).unwrap();
            work.await
        };
        rt.spawn(hold).detach();
        rt.sleep(ms(1)).await;
        limiter
    };

    Sweep::new(rt, LONG)
        .with("ConcurrencyLimiter", async || permits(rt), acquire)
        .with("AdaptiveConcurrency", adaptive_concurrency, acquire)
        .with("RateLimiter", async || tokens(rt), acquire)
        .with(
            "RateLimiter::reserve",
            async || tokens(rt),
            async |it| it.reserve(1).await.map(|cost| cost.settle(1)),
        )
        .with("a fixed window", async || window(Window::Fixed(ms(5))), acquire)
        .with("a sliding window", async || window(Window::Sliding(ms(5))), acquire)
        .with("KeyedRateLimiter", keyed, async |it| it.acquire(&1).await)
        .with("AdaptiveRateLimiter", async || adaptive_rate(), async |it| it.acquire(&1).await)
        .with("one_budget", async || adaptive_rate().one_budget(), async |it| it.acquire(&1).await)
        .with("ResourceLimiter", async || ResourceLimiter::new(permits(rt), tokens(rt)), acquire)
        .with(
            "acquire_all",
            async || (permits(rt), tokens(rt)),
            async |(permits, tokens)| acquire_all((permits, tokens)).await.map(drop),
        )
        .run()
        .await;
}

async fn policies(rt: DynRuntime) {
    let rt = &rt;
    let policy = async || {
        Policy::builder(rt)
            .retry(Retry::constant(ms(1)).any_error().build().unwrap())
            .breaker(&CircuitBreaker::builder(rt).build().unwrap())
            .concurrency_limit(&permits(rt))
            .rate_limit(&tokens(rt))
            .build()
            .unwrap()
    };

    let plain = Policy::builder(rt).timeout(100 * LONG).build().unwrap();
    let route = async |hosts: &Endpoints<usize>| hosts.run(&plain, |_, _| work(rt)).await;
    let full = ConcurrencyLimiter::new(rt, 1).unwrap();
    let _permit = full.try_acquire().unwrap();
    let with_limits = async || {
        // The calls spill over both endpoints, queue for the first, and stand by for the second.
        let limits = [full.clone(), permits(rt)];
        Endpoints::in_order([0_usize, 1])
            .max_wait(ms(1))
            .configure(move |&host, endpoint| Ok(endpoint.concurrency_limit(&limits[host])))
            .build(rt)
            .unwrap()
    };

    let batcher = async || {
        let own = rt.clone();
        let load =
            move |keys: Vec<u32>| work(&own).map(|_| keys.into_iter().map(ok).collect::<Vec<_>>());
        Batcher::builder_in_order(rt, load)
            .max_size(2)
            .concurrency(1)
            .timeout(100 * LONG)
            .build()
            .unwrap()
    };
    let debouncer = async || {
        let own = rt.clone();
        let save = move |_: (u32, u32)| work(&own).map(|_| ok(()));
        Debouncer::builder(rt, 100 * LONG, None).concurrency(1).build(save).unwrap()
    };

    Sweep::new(rt, LONG)
        .with("Policy::run", policy, async |it| it.run(|_| work(rt)).await)
        .with("Endpoints", async || Endpoints::in_order([0, 1]).build(rt).unwrap(), route)
        .with("Endpoints with limits", with_limits, route)
        .with("Batcher::call", batcher, async |it| it.call(1).await)
        .with("Debouncer::flush_key", debouncer, async |it| {
            it.put(1, 1).unwrap();
            it.flush_key(&1, 2 * LONG).await.then_some(()).ok_or("not flushed")
        })
        .run()
        .await;
}

async fn caches(rt: DynRuntime) {
    let rt = &rt;
    let local = async || Arc::new(TtlCache::<u32, u32>::builder(10).build(rt).unwrap());
    let shared = async || {
        let faults = NodeFaults::new().latency(ms(1), ms(1));
        let node = FaultNode::new(rt, MemoryNode::new(rt, 1 << 20).unwrap(), faults).unwrap();
        let builder = DistributedCache::<u32, u32>::builder().namespace("mtaio").node("node", node);
        builder.tags_of(|_, _| ["all"]).node_timeout(2 * LONG).build(rt).unwrap()
    };
    let layered =
        async || LayeredCache::builder(&shared().await).local_ttl(ms(60_000)).build().unwrap();

    let last_key = Cell::new(0);
    let new_key = || last_key.replace(last_key.get() + 1);
    let load = || work(rt);
    let find = || work(rt).map(|found| found.map(Some));

    Sweep::new(rt, LONG)
        .with("TtlCache::get_or_load", local, async |it| it.get_or_load(&1, load).await)
        .with("TtlCache, other keys", local, async |it| it.get_or_load(&new_key(), load).await)
        .with("TtlCache::get_or_load_many", local, async |it| {
            it.get_or_load_many(&[1], |_| work(rt).map(|_| ok([(1, 1)]))).await
        })
        .with("TtlCache::get_or_refresh", local, async |it| {
            let rt = rt.clone();
            it.get_or_refresh(&1, move || work(&rt)).await
        })
        .with("DistributedCache::get", shared, async |it| it.get(&1).await)
        .with("LayeredCache::get", layered, async |it| it.get(&1).await)
        .with("LayeredCache::get_or_load", layered, async |it| it.get_or_load(&1, find).await)
        .with("LayeredCache, other keys", layered, async |it| {
            it.get_or_load(&new_key(), find).await
        })
        .with("LayeredCache::insert", layered, async |it| it.insert(&1, &1).await)
        .with("LayeredCache::remove", layered, async |it| it.remove(&1).await)
        .with("LayeredCache::invalidate_tag", layered, async |it| it.invalidate_tag("all").await)
        .with("LayeredCache::clear", layered, async |it| it.clear().await)
        .run()
        .await;
}

#[derive(Clone)]
struct Tick;

impl Event for Tick {
    const NAME: &'static str = "tick";
}

async fn batch_writers(rt: DynRuntime) {
    let rt = &rt;
    let full = async || {
        let own = rt.clone();
        let write = move |_: Vec<u32>| work(&own).map(|_| ok(()));
        let writer = BatchWriter::builder(rt, 2).max_pending(4).build(write, |_| false).unwrap();
        while writer.try_put(1).is_ok() {}
        writer
    };

    Sweep::new(rt, LONG)
        .with("BatchWriter::put", full, async |it| it.put(1).await)
        .with("BatchWriter::write", full, async |it| it.write(1, 2 * LONG).await)
        .with("BatchWriter::flush", full, async |it| it.flush(2 * LONG).await)
        .with("BatchWriter::shutdown", full, async |it| it.shutdown(2 * LONG).await)
        .run()
        .await;
}

async fn queues_and_events(rt: DynRuntime) {
    let rt = &rt;
    let fill = |queue: &Queue<u32>| while queue.try_put(1).is_ok() {};
    let empty = async || {
        let queue = Arc::new(Queue::<u32>::bounded(10).unwrap());
        let producer = Arc::clone(&queue);
        soon(rt, async move { fill(&producer) });
        queue
    };
    let full = async || {
        let queue = Arc::new(Queue::<u32>::bounded(10).unwrap());
        fill(&queue);
        let consumer = Arc::clone(&queue);
        soon(rt, async move {
            while consumer.try_get().is_ok() {
                consumer.task_done().unwrap();
            }
        });
        queue
    };
    let latch = async || {
        let latch = Arc::new(Latch::new(1));
        let counter = Arc::clone(&latch);
        soon(rt, async move { counter.count_down() });
        latch
    };

    let topics = async || {
        let topics = Topics::<u32>::retaining(1);
        let mut subscriber = topics.subscribe("a", Overflow::Block(10)).unwrap();
        while topics.try_publish("a", 1).is_ok() {}
        soon(rt, async move { while subscriber.recv().await.is_some() {} });
        topics
    };
    let emitter = async || {
        let emitter = EventEmitter::new();
        let own = rt.clone();
        let handle = async move |_: &Tick| own.sleep(ms(5)).await;
        let buffered = emitter.of::<Tick>().subscribe_buffered(rt, Overflow::Block(4), handle);
        for _ in 0..5 {
            emitter.emit(Tick).await;
        }
        (emitter, buffered.unwrap())
    };
    let observable = async || {
        let value = Arc::new(Observable::new(false));
        let writer = Arc::clone(&value);
        soon(rt, async move { writer.set(true) });
        value
    };

    Sweep::new(rt, LONG)
        .with("Queue::get", empty, async |it| it.get().await)
        .with("Queue::get_batch", empty, async |it| it.get_batch(2).await)
        .with("Queue::put", full, async |it| it.put(1).await)
        .with("Queue::join", full, async |it| it.join().map(ok).await)
        .with("Latch::wait", latch, async |it| it.wait().map(ok).await)
        .with("Topics::publish", topics, async |it| it.publish("a", 1).await)
        .with("Topics::publish_retained", topics, async |it| it.publish_retained("a", 1).await)
        .with("EventEmitter::emit", emitter, async |(it, _)| ok(it.emit(Tick).await))
        .with("Watch::wait_for", observable, async |it| {
            it.watch().wait_for(|is_set| *is_set).await.ok_or("closed")
        })
        .run()
        .await;
}

async fn tasks_and_pipelines(rt: DynRuntime) {
    let rt = &rt;
    let executor = async || {
        let executor = TaskExecutor::new(rt).limit(4).unwrap();
        (0..4).for_each(|_| executor.spawn(work(rt)).detach());
        rt.sleep(ms(1)).await;
        executor
    };
    let token = async || {
        let token = CancellationToken::new();
        let canceller = token.clone();
        soon(rt, async move { canceller.cancel() });
        token
    };
    let supervisor = async || {
        let supervisor = Supervisor::new(rt, &CancellationToken::new());
        let own = rt.clone();
        let job = move || work(&own).map(|result| result.map(drop));
        let trigger = supervisor.try_spawn_at_fixed_rate("task", rt.now(), 100 * LONG, job);
        rt.sleep(ms(1)).await;
        (supervisor, trigger.unwrap())
    };
    let scope = async || {
        let scope = ResourceScope::new(rt);
        let own = rt.clone();
        scope.defer("resource", move || own.sleep(ms(5)));
        scope
    };

    let own = rt.clone();
    let stage = move |_: u32| work(&own);
    let plain = pipeline::<io::Error>().then(stage.clone()).build().unwrap();
    let by_key = Parallel::by_key(4, |key: &u32| *key).across_calls();
    let by_key = pipeline::<io::Error>().map_async(by_key, stage).build().unwrap();
    let by_key = by_key.open(rt).await.unwrap();

    Sweep::new(rt, LONG)
        .with("TaskExecutor::run", executor, async |it| it.run(work(rt)).await)
        .with("spawn_when_ready", executor, async |it| it.spawn_when_ready(work(rt)).await)
        .with("CancellationToken", token, async |it| it.cancelled().map(ok).await)
        .with("Trigger::run_now", supervisor, async |(_, it)| it.run_now().await)
        .with("Supervisor::shutdown", supervisor, async |(it, _)| it.shutdown(2 * LONG).await)
        .with("ResourceScope::close_all", scope, async |it| it.close_all().await)
        .with(
            "open, process and close",
            async || (),
            async |()| {
                let opened = plain.open(rt).await.unwrap();
                opened.process(1).await.unwrap();
                opened.close().await
            },
        )
        .with("process with across_calls", async || (), async |()| by_key.process(1).await)
        .run()
        .await;
    by_key.close().await.unwrap();
}

async fn for_each_and_tasks_avoid_the_deadlock_of_a_loop(rt: DynRuntime) {
    let limiter = ResourceLimiter::new(permits(&rt), tokens(&rt));
    let fetch = |_page: u32| {
        let limiter = limiter.clone();
        async move { acquire(&limiter).await }.boxed()
    };
    let pages = || stream::iter(0..10);

    let in_a_loop = pages().map(fetch).buffered(4).try_for_each(|()| fetch(0));
    assert!(!matches!(timeout(&rt, LONG, in_a_loop).await, Ok(Ok(()))), "the loop should deadlock");

    let calls = pages().map_async(4, fetch).unwrap();
    let for_each = calls.try_for_each(async |page| page.unwrap().and(fetch(0).await));
    timeout(&rt, LONG, for_each).await.unwrap().unwrap();

    let tasks = pages().map(|page| rt.spawn(fetch(page))).buffered(4).map(Result::unwrap);
    timeout(&rt, LONG, tasks.try_for_each(|()| fetch(0))).await.unwrap().unwrap();
}

/// Sweeps a limiter whose calls wait while they hold a permit.
fn sweep_permits(name: &'static str, permits: u32) {
    Sim::run(0, async |rt| {
        let setup = async || ConcurrencyLimiter::new(&rt, permits).unwrap();
        let sweep = Sweep::new(&rt, LONG).with(name, setup, async |limiter| {
            let _permit = limiter.acquire().await.unwrap();
            rt.sleep(ms(1)).map(ok).await
        });
        sweep.run().await;
    });
}

#[test]
#[should_panic = "a lock: held up"]
fn the_sweep_finds_a_lock() {
    sweep_permits("a lock", 1);
}

#[test]
#[should_panic = "listed as an exception, but never held up"]
fn the_sweep_rejects_an_exception_that_is_not_held_up() {
    sweep_permits(EXCEPTIONS[0].0, 4);
}

#[test]
fn every_exception_is_in_a_sweep() {
    let redis = include_str!("../../../extras/redis/tests/simulated/unpolled.rs");
    let sweeps = [include_str!("unpolled.rs"), redis].concat();
    for (name, _) in EXCEPTIONS {
        assert!(sweeps.contains(&format!("{name:?}")), "{name} should be in a sweep");
    }
}
