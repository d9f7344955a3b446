//! Each component that calls a dependency recovers from a hang, although its callers leave.
//!
//! Most need no option, because a call is dropped with its caller. Where the work outlives its
//! caller, the test also shows that the component stays stuck without its documented time limit.
//! `mtaio-http` and `mtaio-redis` have the same tests for their components.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use mtaio::batch::{BatchWriter, Batcher, Debouncer};
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio::event::Event;
use mtaio::executor::TaskExecutor;
use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, LimiterExt, Rate, RateLimiter,
    ResourceLimiter,
};
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::policy::{Always, Hedge, Policy};
use mtaio::queue::Overflow;
use mtaio::scope::ResourceScope;
use mtaio::supervisor::Supervisor;
use mtaio::time::timeout;
use mtaio::{CancellationToken, EventEmitter, Runtime, RuntimeExt, TtlCache};
use mtaio_sim::Sim;
use mtaio_test::callers::{Callers, Dependency, Visits};
use mtaio_test::{Gate, ms};

const CALLERS: Callers = Callers { every: ms(100), leave_after: ms(2_000), during: ms(25_000) };
const LATENCY: Duration = ms(150);
const HANG_FROM: Duration = ms(2_000);
const HANG_UNTIL: Duration = ms(12_000);
/// Longer than any caller waits.
const TIME_LIMIT: Duration = ms(3_000);

#[derive(Clone)]
struct Setup {
    rt: Sim,
    origin: Dependency,
    limit: Option<Duration>,
}

impl Setup {
    /// Calls the dependency under a `timeout`, if there is a limit.
    fn limited_call(&self) -> BoxFuture<'static, io::Result<()>> {
        let Self { rt, origin, limit } = self.clone();
        Box::pin(async move {
            match limit {
                Some(limit) => {
                    timeout(&rt, limit, origin.call()).await.map_err(io::Error::other)?
                }
                None => origin.call().await,
            }
        })
    }
}

fn run(
    seed: u64,
    limit: Option<Duration>,
    program: &impl AsyncFn(Setup) -> Result<Visits>,
) -> Visits {
    let visits = Sim::run(seed, async |rt| {
        let origin = Dependency::new(&rt, LATENCY, HANG_FROM..HANG_UNTIL);
        program(Setup { rt, origin, limit }).await.expect("the program should be valid")
    });

    visits.assert_served(..HANG_FROM / 2);
    assert_ne!(visits.arrived(HANG_FROM..HANG_UNTIL).left, 0, "the hang should reach callers");
    visits
}

fn recovers(program: impl AsyncFn(Setup) -> Result<Visits>) {
    for seed in 0..3 {
        run(seed, None, &program).assert_served(HANG_UNTIL + CALLERS.leave_after..);
    }
}

fn recovers_only_with_a_time_limit(program: impl AsyncFn(Setup) -> Result<Visits>) {
    for seed in 0..3 {
        run(seed, Some(TIME_LIMIT), &program).assert_served(HANG_UNTIL + 2 * TIME_LIMIT..);
    }
    assert_eq!(run(0, None, &program).arrived(HANG_UNTIL..).served, 0);
}

#[test]
fn get_or_load_recovers() {
    recovers(async |Setup { rt, origin, .. }| {
        let cache = TtlCache::<u32, ()>::builder(10).default_ttl(ms(500)).build(&rt)?;
        Ok(CALLERS.run(&rt, async |_| cache.get_or_load(&1, || origin.call()).await).await)
    });
}

#[test]
fn get_or_refresh_recovers_with_finish_loads_within() {
    recovers_only_with_a_time_limit(async |Setup { rt, origin, limit }| {
        let mut cache = TtlCache::<u32, ()>::builder(10).default_ttl(ms(500));
        if let Some(limit) = limit {
            cache = cache.finish_loads_within(limit);
        }
        let cache = Arc::new(cache.build(&rt)?);

        let load = move || origin.call();
        Ok(CALLERS.run(&rt, async |_| cache.get_or_refresh(&1, load.clone()).await).await)
    });
}

#[test]
fn a_layered_cache_recovers() {
    recovers(async |Setup { rt, origin, .. }| {
        let node = MemoryNode::new(&rt, 1 << 20)?;
        let changes = node.invalidations(100)?;
        let shared = DistributedCache::<u32, u32>::builder()
            .namespace("mtaio")
            .node("a", node)
            .default_ttl(ms(500));
        let cache = LayeredCache::builder(&shared.build(&rt)?).invalidations(changes).build()?;

        let load = async || origin.call().await.map(|()| Some(7));
        Ok(CALLERS.run(&rt, async |_| cache.get_or_load(&1, load).await).await)
    });
}

#[test]
fn the_default_policy_recovers() {
    recovers(async |Setup { rt, origin, .. }| {
        let policy = Policy::standard(&rt, Always);
        Ok(CALLERS.run(&rt, async |_| policy.run(|_| origin.call()).await).await)
    });
}

#[test]
fn a_hedging_policy_recovers() {
    recovers(async |Setup { rt, origin, .. }| {
        let policy = Policy::builder(&rt).hedge(Hedge::after(ms(300))?).build()?;
        Ok(CALLERS.run(&rt, async |_| policy.run(|_| origin.call()).await).await)
    });
}

#[test]
fn a_concurrency_limiter_recovers() {
    recovers(async |Setup { rt, origin, .. }| {
        let limiter = ConcurrencyLimiter::new(&rt, 4)?;
        Ok(CALLERS.run(&rt, async |_| limiter.run(origin.call()).await).await)
    });
}

#[test]
fn an_adaptive_limiter_recovers() {
    recovers(async |Setup { rt, origin, .. }| {
        let limiter = AdaptiveConcurrency::new(&rt, Adaptation::new())?;
        Ok(CALLERS.run(&rt, async |_| limiter.run(origin.call()).await).await)
    });
}

#[test]
fn a_resource_limiter_recovers() {
    recovers(async |Setup { rt, origin, .. }| {
        let rate = RateLimiter::new(&rt, Rate::per_second(20)?, 1)?;
        let limiter = ResourceLimiter::new(ConcurrencyLimiter::new(&rt, 4)?, rate);
        Ok(CALLERS.run(&rt, async |_| limiter.run(origin.call()).await).await)
    });
}

#[test]
fn an_executor_recovers() {
    recovers(async |Setup { rt, origin, .. }| {
        let executor = TaskExecutor::new(&rt).limit(4)?;
        Ok(CALLERS.run(&rt, async |_| executor.run(origin.call()).await).await)
    });
}

#[test]
fn detached_tasks_of_an_executor_recover_with_a_timeout() {
    recovers_only_with_a_time_limit(async |setup| {
        let executor = TaskExecutor::new(&setup.rt).limit(8)?;
        let call = async |_| {
            let task = executor.spawn_when_ready(setup.limited_call()).await?;
            anyhow::Ok(task.detach_on_drop().await??)
        };

        let visits = CALLERS.run(&setup.rt, call).await;
        executor.cancel_all();
        Ok(visits)
    });
}

#[test]
fn a_batcher_with_limited_concurrency_recovers() {
    let program = async |Setup { rt, origin, .. }| {
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let batcher = Batcher::builder_in_order(&rt, async move |ids: Vec<u64>| {
            stopped.run_until_cancelled(origin.call()).await;
            Vec::from_iter(ids.into_iter().map(io::Result::Ok))
        });
        let batcher = batcher.concurrency(2).timeout(TIME_LIMIT).build()?;

        let visits = CALLERS.run(&rt, async |id| batcher.call(id).await).await;
        stop.cancel();
        batcher.shutdown().await;
        Ok(visits)
    };
    for seed in 0..3 {
        run(seed, None, &program).assert_served(HANG_UNTIL + 2 * TIME_LIMIT..);
    }
}

#[test]
fn a_debouncer_recovers_with_a_timeout() {
    recovers_only_with_a_time_limit(async |setup| {
        let rt = setup.rt.clone();
        let autosave = Debouncer::builder(&rt, ms(50), None)
            .build(move |_: (u32, u64)| setup.limited_call())?;
        let save = async |version| {
            autosave.put(1, version)?;
            ensure!(autosave.flush_key(&1, ms(60_000)).await);
            Ok(())
        };

        let visits = CALLERS.run(&rt, save).await;
        drop(autosave.shutdown(ms(1)).await);
        Ok(visits)
    });
}

#[test]
fn a_batch_writer_recovers_with_a_timeout() {
    recovers_only_with_a_time_limit(async |Setup { rt, origin, limit }| {
        // The default of 30 s is longer than this test.
        let builder = BatchWriter::builder(&rt, 100).timeout(limit.unwrap_or(ms(30_000)));
        let writer = builder.build(move |_: Vec<_>| origin.call(), |_| false)?;
        let write = async |id| anyhow::Ok(writer.write(id, ms(60_000)).await?);

        let visits = CALLERS.run(&rt, write).await;
        drop(writer.shutdown(ms(1)).await);
        Ok(visits)
    });
}

#[test]
fn a_periodic_task_recovers_with_a_timeout() {
    recovers_only_with_a_time_limit(async |setup| {
        let rt = setup.rt.clone();
        let tasks = Supervisor::new(&rt, &CancellationToken::new());
        let sync = move || setup.limited_call();
        let trigger = tasks.try_spawn_at_fixed_rate("sync", rt.now(), ms(60_000), sync)?;

        let visits = CALLERS.run(&rt, async |_| trigger.run_now().await).await;
        drop(tasks.shutdown(ms(1)).report().await);
        Ok(visits)
    });
}

#[test]
fn an_open_pipeline_recovers() {
    recovers(async |Setup { rt, origin, .. }| {
        let per_key = Parallel::by_key(4, |id: &u64| id % 4).across_calls();
        let stages = pipeline::<io::Error>().map_async(per_key, move |_: u64| origin.call());
        let opened = stages.build()?.open(&rt).await?;
        Ok(CALLERS.run(&rt, async |id| opened.process(id).await).await)
    });
}

#[test]
fn a_resource_scope_recovers() {
    recovers(async |Setup { rt, origin, .. }| {
        let call = async |_| {
            let scope = ResourceScope::new(&rt).close_within(TIME_LIMIT)?;
            scope.add_opening("connection", origin.call(), async |()| ()).await?;
            anyhow::Ok(scope.close().await?)
        };
        Ok(CALLERS.run(&rt, call).await)
    });
}

/// Its gate opens once it has been handled.
struct Order(Gate);

impl Event for Order {
    const NAME: &'static str = "order";
}

async fn emit(events: &EventEmitter) -> Result<()> {
    let handled = Gate::default();
    events.emit(Order(handled.clone())).await;
    handled.passed().map(Ok).await
}

#[test]
fn an_emitter_recovers() {
    recovers(async |Setup { rt, origin, .. }| {
        let events = EventEmitter::new();
        events
            .of::<Order>()
            .on(async move |order: &Order| origin.call().await.map(|()| order.0.open()));
        Ok(CALLERS.run(&rt, async |_| emit(&events).await).await)
    });
}

#[test]
fn a_buffered_subscription_recovers_with_a_timeout() {
    recovers_only_with_a_time_limit(async |setup| {
        let rt = setup.rt.clone();
        let events = EventEmitter::new();
        let handle = async move |order: &Order| setup.limited_call().await.map(|()| order.0.open());
        let subscription =
            events.of::<Order>().subscribe_buffered(&rt, Overflow::DropOldest(10), handle)?;

        // It handles one event at a time.
        let callers = Callers { every: 2 * LATENCY, ..CALLERS };
        let visits = callers.run(&rt, async |_| emit(&events).await).await;
        drop(subscription);
        rt.yield_now().await;
        Ok(visits)
    });
}
