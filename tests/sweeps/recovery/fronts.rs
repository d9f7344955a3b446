//! The components that an instance puts between its requests and its client.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::channel::oneshot;
use futures::future::BoxFuture;
use mtaio::batch::Batcher;
use mtaio::error::FlattenErr;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::queue::{Overflow, Queue};
use mtaio::{CancellationToken, Instant, Runtime, RuntimeExt, TaskExecutor, TtlCache};
use mtaio_jobs::{Job, JobQueue, MemoryStore};
use mtaio_sim::net::Host;
use mtaio_test::Rng;

use super::clients::{Call, erase};
use super::goodput::Counts;
use super::plan::{Front, Loading, Plan};
use crate::support::{MINUTE, SECOND};

/// Handles a request, given a random number from which it derives its key.
pub(super) type Handler = Arc<dyn Fn(u64) -> BoxFuture<'static, Result<()>> + Send + Sync>;

/// A cache gets this many requests for each load, so the backend can't serve them without it.
pub(super) const REQUESTS_PER_LOAD: f64 = 2.0;

const TTL: Duration = Duration::from_secs(30);
const REFRESH_AHEAD: f64 = 0.8;

/// An instance's surroundings.
pub(super) struct Instance<'a> {
    pub(super) plan: &'a Plan,
    pub(super) host: &'a Host,
    pub(super) call: Call,
    /// All instances share it.
    pub(super) store: &'a MemoryStore,
    /// Jobs are counted here when they succeed, since their requests only push them.
    pub(super) served: &'a Counts,
    pub(super) empty_cache_at: Option<Instant>,
}

impl Instance<'_> {
    pub(super) fn start(self) -> Result<Handler> {
        match self.plan.front {
            Front::Direct => Ok(erase(self.call, |call, _| call(1))),
            Front::Shedding => self.shedding(),
            Front::Cache(loading) => self.cache(loading),
            Front::Batcher => self.batcher(),
            Front::Executor => self.executor(),
            Front::Pipeline => self.pipeline(),
            Front::Jobs => self.jobs(),
        }
    }

    /// The number of requests that can wait, and still be served in time.
    fn max_waiting(&self) -> usize {
        (self.plan.calls_per_second(100) * self.plan.max_wait().as_secs_f64()).ceil() as usize
    }

    fn shedding(self) -> Result<Handler> {
        let limiter = ConcurrencyLimiter::new(self.host, self.plan.permits())?;
        let limiter = limiter.max_waiting(self.max_waiting());
        Ok(erase((limiter, self.call), |(limiter, call), _| async move {
            let _permit = limiter.acquire().await?;
            call(1).await
        }))
    }

    fn cache(self, loading: Loading) -> Result<Handler> {
        // A key is loaded again at the first request after its lifetime, which gives the hit ratio.
        let lifetime = if loading == Loading::OnMiss { TTL } else { TTL.mul_f64(REFRESH_AHEAD) };
        let requests = REQUESTS_PER_LOAD * self.plan.calls_per_second(self.plan.load_after);
        let keys = (requests * lifetime.as_secs_f64() / (REQUESTS_PER_LOAD - 1.0)) as u64;

        // Each value is its own TTL.
        let builder = TtlCache::<u64, Duration>::builder(10_000).ttl_of(|_, ttl| Some(*ttl));
        let builder = match loading {
            Loading::OnMiss => builder,
            Loading::Ahead | Loading::StaleOnError => {
                builder.refresh_ahead(REFRESH_AHEAD).finish_loads_within(2 * self.plan.patience)
            }
        };
        let builder = match loading {
            Loading::OnMiss | Loading::Ahead => builder,
            Loading::StaleOnError => {
                builder.stale_on_error(MINUTE).soft_timeout(self.plan.patience / 2)
            }
        };
        let cache = Arc::new(builder.build(self.host)?);

        // The cache is filled first, because a cold cache would be a second disturbance.
        let mut rng = Rng::new(self.plan.seed);
        for key in 0..keys - (keys as f64 / REQUESTS_PER_LOAD) as u64 {
            cache.insert(key, SECOND * (1 + rng.below(TTL.as_secs()) as u32));
        }
        if let Some(time) = self.empty_cache_at {
            let cache = Arc::clone(&cache);
            let sleep = self.host.sleep_until(time);
            let empty = async move {
                sleep.await;
                cache.clear();
            };
            self.host.spawn(empty).detach();
        }

        Ok(erase((cache, self.call), move |(cache, call), random: u64| async move {
            let key = random % keys;
            let load = move || async move { call(1).await.map(|()| TTL) };
            match loading {
                Loading::OnMiss => cache.get_or_load(&key, load).await.flatten_err()?,
                _ => cache.get_or_refresh(&key, load).await.flatten_err()?,
            };
            Ok(())
        }))
    }

    fn batcher(self) -> Result<Handler> {
        let call = self.call;
        let load = move |keys: Vec<u64>| {
            let query = call(keys.len());
            async move { query.await.map(|()| keys.into_iter().map(|key| (key, ()))) }
        };
        let batcher = Batcher::builder_keyed(self.host, load)
            .max_size(3)
            .concurrency(self.plan.workers.div_ceil(self.plan.instances) as _)
            .timeout(self.plan.patience)
            .build()?;
        Ok(erase(batcher, |batcher, key| async move {
            batcher.call(key).await?;
            Ok(())
        }))
    }

    /// As in the `error_recovery` example, a limiter bounds the wait for the executor.
    fn executor(self) -> Result<Handler> {
        let slots = ConcurrencyLimiter::new(self.host, self.plan.permits())?;
        let state =
            (slots.max_wait(self.plan.max_wait())?, TaskExecutor::new(self.host), self.call);
        let timeout = self.plan.patience;
        Ok(erase(state, move |(slots, executor, call), _| execute(slots, executor, call, timeout)))
    }

    /// A run over a bounded queue. It also processes the items whose callers have left.
    fn pipeline(self) -> Result<Handler> {
        type Reply = oneshot::Sender<Result<()>>;
        let queue = Arc::new(Queue::<Reply>::new(Overflow::Error(self.max_waiting()))?);
        let call = self.call;
        let stage = move |reply: Reply| {
            let query = call(1);
            async move { anyhow::Ok(reply.send(query.await).is_ok()) }
        };
        let parallel = Parallel::unordered(self.plan.permits() as _);
        let stages = pipeline::<anyhow::Error>().map_async(parallel, stage).build()?.boxed();

        let host = self.host.clone();
        let items = Arc::clone(&queue).into_stream();
        self.host.spawn(async move { drop(stages.run(&host, items).await) }).detach();

        Ok(erase(queue, |queue, _| async move {
            let (reply, result) = oneshot::channel();
            anyhow::ensure!(queue.try_put(reply).is_ok(), "the queue is full");
            result.await?
        }))
    }

    fn jobs(self) -> Result<Handler> {
        let jobs = JobQueue::<u64>::builder("requests")
            .timeout(MINUTE)
            .snooze_when_rejected()
            .build(self.host, self.store.clone())?;

        let host = self.host.clone();
        let served = self.served.clone();
        let call = self.call;
        let handle = move |_: Job<u64>| {
            let query = call(1);
            let host = host.clone();
            let served = served.clone();
            async move { query.await.map(|()| served.add(host.now())) }
        };
        let queue = jobs.clone();
        let workers = self.plan.permits() as usize;
        let work = async move {
            queue
                .run(workers, handle)
                .until(&CancellationToken::new())
                .await
                .into_result()
                .unwrap();
        };
        self.host.spawn(work).detach();

        Ok(erase(jobs, |jobs, value| async move {
            jobs.push(&value).await?;
            Ok(())
        }))
    }
}

async fn execute(
    slots: ConcurrencyLimiter,
    executor: TaskExecutor,
    call: Call,
    timeout: Duration,
) -> Result<()> {
    let _slot = slots.acquire().await?;
    executor.run(call_once(call)).timeout(timeout).await?
}

async fn call_once(call: Call) -> Result<()> {
    call(1).await
}
