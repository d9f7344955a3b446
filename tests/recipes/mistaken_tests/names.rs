//! `Explore::cancel` selects tasks by name, so tests that use a shorter name must keep their runs.

use std::sync::Arc;

use futures::FutureExt;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::time::timeout;
use mtaio::{RuntimeExt, TtlCache};
use mtaio_jobs::{Job, JobQueue, MemoryStore};
use mtaio_sim::{Cancel, Explore, Sim};

use super::world::{ms, secs};

/// Asserts that both names cancel some task, and at the same points.
fn assert_same_runs<F>(names: [&'static str; 2], scenario: impl Fn(Sim) -> F)
where
    F: Future<Output = ()>,
{
    let [short, full] = names.map(|name| {
        let explore = Explore::new().seeds(0..2).allow_leaks();
        Sim::explore(explore.cancel(Cancel::AtEveryAwait(name)), &scenario)
    });
    assert_eq!(short, full);
}

#[test]
fn job_selects_the_jobs_of_any_queue() {
    assert_same_runs(["job", "job of `mails`"], async |rt| {
        let queue = JobQueue::<u32>::builder("mails").build(&rt, MemoryStore::new()).unwrap();
        queue.push(&7).await.unwrap();
        let send = move |_: Job<u32>| rt.sleep(ms(5)).map(anyhow::Ok);
        assert_eq!(queue.run(1, send).spawned().until_empty().await.succeeded, 1);
    });
}

#[test]
fn dead_job_hook_selects_the_hooks_of_any_queue() {
    assert_same_runs(["dead job hook", "dead job hook of `mails`"], async |rt| {
        let queue = JobQueue::<u32>::builder("mails").max_attempts(1);
        let queue = queue.on_dead(async |_| anyhow::Ok(())).build(&rt, MemoryStore::new()).unwrap();
        queue.push(&7).await.unwrap();
        let send = async |_: Job<u32>| anyhow::Result::<()>::Err(anyhow::anyhow!("no such user"));
        let mails = pipeline::<anyhow::Error>().map_async(Parallel::unordered(1), send);
        let mails = mails.build().unwrap();
        let _elapsed = timeout(&rt, secs(1), mails.serve(&rt, &queue).into_future()).await;
    });
}

#[test]
fn abandoned_call_selects_the_load_of_a_cache() {
    assert_same_runs(["mtaio abandoned call", "mtaio cache load"], async |rt| {
        let cache = TtlCache::<u32, ()>::builder(1).finish_loads_within(secs(5)).build(&rt);
        let cache = Arc::new(cache.unwrap());
        let query = rt.sleep(ms(20)).map(anyhow::Ok);
        timeout(&rt, ms(10), cache.get_or_refresh(&7, || query)).await.unwrap_err();
        rt.sleep(ms(20)).await;
    });
}
