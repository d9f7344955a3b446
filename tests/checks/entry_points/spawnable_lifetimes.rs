//! Every async method that takes a closure can be spawned when its types have lifetimes.
//!
//! The compiler forgets that the lifetime in `&'static str` or `Box<dyn Error>` is `'static` when it checks whether a
//! future is `Send`. A method that works with `String` can then fail with "implementation is not general enough".

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "these are tests")]

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;

use futures::{StreamExt as _, stream};
use mtaio::cache::{
    DistributedCache, LayeredCache, MemoryNode, NodeError, NodeFuture, TtlCache, cached,
};
use mtaio::event::{Event, EventEmitter};
use mtaio::lease::{Lease, LeaseReply, LeaseRequest, LeaseStore};
use mtaio::limit::{ConcurrencyLimiter, LimiterExt, Outcome};
use mtaio::pipeline::pipeline;
use mtaio::policy::{CircuitBreaker, Cost, Endpoints, Fallback, Hedge, Policy, Retry};
use mtaio::time::timeout;
use mtaio::{ResourceScope, RuntimeExt, StreamExt, TaskExecutor};
use mtaio_sim::Sim;
use mtaio_test::{LONG, ms};

type Word = &'static str;
type BoxError = Box<dyn Error + Send + Sync>;

async fn echo(word: Word) -> Result<Word, BoxError> {
    Ok(word)
}

async fn pairs<K>(keys: Vec<K>) -> Result<Vec<(K, Word)>, BoxError> {
    Ok(keys.into_iter().map(|key| (key, "ada")).collect())
}

/// Spawns each call in a task of its own, with clones of the named values, and expects "ada".
macro_rules! spawn_each {
    ($rt:ident; $([$($value:ident),*] $call:expr;)+) => {$({
        let task = {
            $(let $value = $value.clone();)*
            async move { $call }
        };
        assert_eq!($rt.spawn(task).await.unwrap(), "ada");
    })+};
}

#[test]
fn policies() {
    Sim::run(0, |rt| async move {
        let (retry, hedge) =
            (Retry::builder().any_error().build().unwrap(), Hedge::after(LONG).unwrap());
        let policy = Policy::builder(&rt).retry(retry.clone()).hedge(hedge.clone());
        let policy = policy.timeout(LONG * 2).build().unwrap();
        let cache = Arc::new(TtlCache::<Word, Word>::builder(9).build(&rt).unwrap());
        let plain = Policy::builder(&rt).build().unwrap();
        let hosts = Endpoints::in_order(["ada"]).build(&rt).unwrap();
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        let permits = ConcurrencyLimiter::new(&rt, 1).unwrap();
        spawn_each! { rt;
            [policy] policy.run(async |_| echo("ada").await).await.unwrap();
            [policy] policy.run_once(|_| echo("ada")).await.unwrap();
            [policy] policy.run_unhedged(|_| echo("ada")).await.unwrap();
            [policy] policy.wrap(echo)("ada").await.unwrap();
            [cache, plain] cache.get_or_load(&"ada", || plain.run(async |_| Ok::<_, Word>("ada"))).await.unwrap();
            [hosts, policy] hosts.run(&policy, async |host, _| echo(*host).await).await.unwrap();
            [hosts, policy] hosts.run(&policy.with_cost(&Cost::new(1)), |host: Arc<Word>, _| echo(*host)).await.unwrap();
            [hosts, policy] hosts.run_unhedged(&policy, |host: Arc<Word>, _| echo(*host)).await.unwrap();
            [hosts, policy] hosts.run_once(&policy, |host, _| echo(*host)).await.unwrap();
            [hosts, policy] hosts.run_once_with(&policy, |_| false, |host: Arc<Word>, _| echo(*host)).await.unwrap();
            [policy] policy.run_stream(async |_| Ok(stream::once(echo("ada")))).await.unwrap().boxed().next().await.unwrap().unwrap();
            [hosts, policy] {
                let open = async |host: Arc<Word>, _| Ok(stream::once(echo(*host)));
                pin!(hosts.run_stream(&policy, open).await.unwrap()).next().await.unwrap().unwrap()
            };
            [retry, rt] retry.run(&rt, async |_| echo("ada").await).await.unwrap();
            [retry, rt] retry.run_once(&rt, |_| echo("ada")).await.unwrap();
            [retry, rt] retry.wrap(&rt, async |_: &str| echo("ada").await)("bob").await.unwrap();
            [hedge, rt] hedge.run(&rt, async |_| echo("ada").await).await.unwrap();
            [hedge, rt] hedge.run_once(&rt, |_| echo("ada")).await.unwrap();
            [hedge, rt] hedge.wrap(&rt, echo)("ada").await.unwrap();
            [breaker] breaker.run_with(echo("ada"), |_| true).await.unwrap();
            [] Fallback::value("bob").run(echo("ada")).await.unwrap();
            [] Fallback::with(async |_: BoxError| echo("bob").await).run(echo("ada")).await.unwrap();
            [] Fallback::value("bob").wrap(echo)("ada").await.unwrap();
            [permits] permits.run_judged(|_| Outcome::Success, echo("ada")).await.unwrap().unwrap();
        }
    });
}

#[test]
fn caches() {
    Sim::run(0, |rt| async move {
        let cache = Arc::new(TtlCache::<Word, Word>::builder(9).build(&rt).unwrap());
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let shared = DistributedCache::<String, u32>::builder()
            .namespace("mtaio")
            .node("one", node)
            .build(&rt);
        let near = LayeredCache::builder(&shared.unwrap()).local_ttl(ms(60_000)).build().unwrap();
        spawn_each! { rt;
            [cache] cache.get_or_load(&"a", async || echo("ada").await).await.unwrap();
            [cache] cache.get_or_load_many(&["b"], pairs).await.unwrap()[0].unwrap();
            [cache] cache.get_or_load_many(&["c"], async |keys| pairs(keys).await).await.unwrap()[0].unwrap();
            [cache] cache.get_or_refresh(&"d", || echo("ada")).await.unwrap();
            [cache] cache.get_maybe_stale(&"e", || echo("ada")).await.map(|_| "ada").unwrap();
            [cache] cached(&cache, |word: &Word| *word, echo).call("ada").await.unwrap();
            [cache] cached(&cache, |word: &Word| *word, async |word| echo(word).await).call("ada").await.unwrap();
            [near] {
                let load = async || echo("ada").await.map(|_| Some(1));
                near.get_or_load(&"a".to_owned(), load).await.map(|_| "ada").unwrap()
            };
            [near] {
                let load = async |_| echo("ada").await.map(|_| Vec::new());
                near.get_or_load_many(&["b".to_owned()], load).await.map(|_| "ada").unwrap()
            };
        }
    });
}

#[derive(Clone)]
struct Said(Word);

impl Event for Said {
    const NAME: &'static str = "said";
}

#[test]
fn tasks_and_events() {
    Sim::run(0, |rt| async move {
        let (executor, emitter) = (TaskExecutor::new(&rt), EventEmitter::new());
        spawn_each! { rt;
            [executor] executor.run_blocking(|| "ada").await.unwrap();
            [executor] executor.map(["ada"], echo).await.unwrap()[0];
            [executor] executor.map(["ada"], async |word| echo(word).await).await.unwrap()[0];
            [executor] executor.gather([echo("ada")]).await.unwrap()[0];
            [executor] executor.inline().map(["ada"], async |word| echo(word).await).await.unwrap()[0];
            [rt] ResourceScope::new(&rt).run(async |_| echo("ada").await).await.into_result().unwrap();
            [emitter] {
                let _listener = emitter.on_replayed(async |_: &Said| {}).await;
                let said = emitter.wait_for(|said: &Said| said.0 == "ada");
                emitter.emit(Said("ada")).await;
                said.await.unwrap().0
            };
        }
    });
}

#[test]
fn streams_and_pipelines() {
    Sim::run(0, |rt| async move {
        let words = || stream::iter(["ada"]);
        let echoes =
            pipeline::<BoxError>().then(async |word: Word| echo(word).await).build().unwrap();
        let boxed = echoes.clone().boxed();
        spawn_each! { rt;
            [] words().map_async(2, echo).unwrap().collect::<Vec<_>>().await.remove(0).unwrap().unwrap();
            // For such types, the documentation of `for_each` recommends this loop, and a boxed pipeline.
            [] {
                let mut calls = pin!(words().map_async(2, async |_: &str| echo("ada").await).unwrap());
                let word = calls.next().await.unwrap().unwrap().unwrap();
                calls.as_mut().beside(echo(word)).await.unwrap()
            };
            [echoes, rt] echoes.run(&rt, words()).collect().await.0[0];
            [boxed, rt] {
                let report = boxed.run(&rt, words()).for_each(async |_| {}).await;
                report.into_result().map(|_| "ada").unwrap()
            };
        }
    });
}

#[derive(Clone)]
struct Offline;

impl LeaseStore for Offline {
    fn hold<'a>(&'a self, _: LeaseRequest<'a>) -> NodeFuture<'a, LeaseReply> {
        Box::pin(async { Err(NodeError::unavailable("offline")) })
    }
}

#[test]
fn leases() {
    Sim::run(0, |rt| async move {
        let lease = Lease::builder(&Offline, "work").build(&rt).unwrap();
        let run = rt.spawn(async move { lease.run(async |_| echo("ada").await).await.is_ok() });
        assert!(!matches!(timeout(&rt, ms(100), run).await, Ok(Ok(true))));
    });
}
