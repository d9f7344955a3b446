//! Every public future can be awaited in a spawned task, and in the handler of a web framework.
//!
//! A future that borrows from closures can fail there with "implementation of `FnOnce` is not general enough",
//! though it works in `main`. So each async method is called here as users call it: with keys and values of the
//! handler, and with closures that borrow from it.

#![allow(clippy::expect_used, clippy::unwrap_used, unreachable_pub, reason = "these are tests")]

use std::convert::Infallible;
use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use mtaio::batch::{BatchWriter, Batcher, Debouncer};
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode, NodeWrite, TtlCache, cached};
use mtaio::event::{AnyEvent, Event, EventEmitter, Topics};
use mtaio::executor::Drain;
use mtaio::limit::{
    AdaptiveRateLimiter, ConcurrencyLimiter, KeyedRateLimiter, Limiter, LimiterExt, Rate,
    RateLimiter, acquire_all,
};
use mtaio::monitor::Monitor;
use mtaio::observable::{Observable, ObservableMap};
use mtaio::pipeline::pipeline;
use mtaio::policy::{Attempt, Endpoints, Fallback, Hedge, Policy, Retry};
use mtaio::queue::{Latch, LifoQueue, Overflow, PriorityQueue, Queue};
use mtaio::supervisor::Supervisor;
use mtaio::time::{Deadline, TimeoutGroup, interval, sleep, sleep_until, timeout, until_deadline};
use mtaio::{CancellationToken, ResourceScope, Runtime, RuntimeExt, StreamExt, TaskExecutor};
use mtaio_test::{LONG, ms, on_every_runtime};

/// Calls a handler as web frameworks do: it is cloned for each request, and its future is spawned.
async fn request<R, S, F, Fut>(rt: &R, state: &S, handler: F)
where
    R: Runtime,
    S: Clone + Send + Sync + 'static,
    F: FnOnce(S) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = ()> + Send + 'static,
{
    for _ in 0..2 {
        rt.spawn(handler.clone()(state.clone())).await.unwrap();
    }
}

/// A query that borrows its connection.
struct Database(u32);

impl Database {
    async fn read(&self, key: &str) -> Result<u32, Infallible> {
        Ok(self.0 + key.len() as u32)
    }

    async fn read_many(&self, keys: Vec<String>) -> Result<Vec<(String, u32)>, Infallible> {
        Ok(keys.into_iter().map(|key| (key, self.0)).collect())
    }
}

async fn caches<R: Runtime>(rt: R) {
    let cache = Arc::new(TtlCache::<String, u32>::builder(100).ttl_jitter(0.1).build(&rt).unwrap());
    let database = Arc::new(Database(1));
    request(&rt, &(cache, database), |(cache, database)| async move {
        let name = "ada".to_owned();
        let prefix = &name;
        assert_eq!(cache.get_or_load(&name, || database.read(&name)).await.unwrap(), 4);
        assert_eq!(
            cache.get_or_load("ada", async || database.read(prefix).await).await.unwrap(),
            4
        );
        let names = [name.clone(), "bob".to_owned()];
        let loaded = cache.get_or_load_many(&names, |names| database.read_many(names)).await;
        assert_eq!(loaded.unwrap(), [Some(4), Some(1)]);
        let names = names.iter().map(String::as_str).filter(|name| name.len() == 3);
        let load = async |names: Vec<String>| database.read_many(names).await;
        assert_eq!(cache.get_or_load_many(names, load).await.unwrap(), [Some(4), Some(1)]);
        let own = Arc::clone(&database);
        let load = move || async move { own.read("eve").await };
        assert_eq!(cache.get_or_refresh("eve", load.clone()).await.unwrap(), 4);
        assert!(!cache.get_maybe_stale("eve", load).await.unwrap().is_stale());
        let length = cached(
            &cache,
            |word: &String| word.clone(),
            async |word: String| Ok::<_, Infallible>(word.len() as u32),
        );
        assert_eq!(length.call("four".to_owned()).await.unwrap(), 4);
    })
    .await;
}

async fn shared_caches<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1 << 20).unwrap();
    let shared =
        DistributedCache::<String, u32>::builder().namespace("mtaio").node("cache-1", node.clone());
    let shared = shared.tags_of(|_, _| ["all"]).build(&rt).unwrap();
    let near = LayeredCache::builder(&shared).local_ttl(Duration::from_mins(1)).build().unwrap();
    let database = Arc::new(Database(1));
    request(&rt, &(near, database), |(near, database)| async move {
        let name = "ada".to_owned();
        let names = [name.clone(), "bob".to_owned()];
        let load = || async { database.read(&name).await.map(Some) };
        assert_eq!(near.get_or_load(&name, load).await.unwrap(), Some(4));
        assert_eq!(near.get(&name).await.unwrap(), Some(4));
        assert_eq!(near.get_many(&names).await.unwrap(), [Some(4), None]);
        let loaded = near.get_or_load_many(&names, |names| database.read_many(names)).await;
        assert_eq!(loaded.unwrap(), [Some(4), Some(1)]);
        near.insert(&name, &5).await.unwrap();
        near.insert_with_ttl(&name, &5, LONG).await.unwrap();
        near.remove(&name).await.unwrap();
        near.invalidate_tag(&format!("team:{name}")).await.unwrap();
        near.clear().await.unwrap();
        near.replayed().await.unwrap();
    })
    .await;
    request(&rt, &(shared, node), |(shared, node)| async move {
        let names = ["ada".to_owned(), "bob".to_owned()];
        let ages = [36, 41];
        shared.insert_many(names.iter().zip(&ages)).await.unwrap();
        shared.insert_many(names.iter().map(|name| (name, &ages[0]))).await.unwrap();
        shared.insert(&names[0], &36).await.unwrap();
        shared.insert_with_ttl(&names[0], &36, None).await.unwrap();
        shared.insert_absent(&names[1], LONG).await.unwrap();
        assert_eq!(shared.get(&names[0]).await.unwrap(), Some(36));
        assert_eq!(shared.get_many(&names).await.unwrap(), [Some(36), None]);
        shared.remove(&names[0]).await.unwrap();
        shared.remove_many(&names).await.unwrap();
        shared.invalidate_tag("all").await.unwrap();
        shared.clear().await.unwrap();
        assert!(shared.ping().await.iter().all(|(_, answer)| answer.is_ok()));
        shared.settled().await;
        shared.replayed().await.unwrap();
        let write = NodeWrite { key: b"ada", value: b"36", ttl: None, expected: None };
        assert!(write.run(&node).await.unwrap());
    })
    .await;
}

async fn policies<R: Runtime>(rt: R) {
    let retry = Retry::constant(ms(1)).any_error().build().unwrap();
    let cache = Arc::new(TtlCache::<String, u32>::builder(100).ttl_jitter(0.1).build(&rt).unwrap());
    let plain = Policy::builder(&rt).retry(retry.clone()).timeout(LONG).build().unwrap();
    let hedge = Hedge::after(LONG).unwrap();
    let state = (plain, cache, retry, hedge, Arc::new(Database(1)), rt.clone());
    request(&rt, &state, |(plain, cache, retry, hedge, database, rt)| async move {
        let name = "ada".to_owned();
        let read = async |_: Attempt| database.read(&name).await;
        assert_eq!(plain.run(read).await.unwrap(), 4);
        assert_eq!(plain.run(|_| database.read(&name)).await.unwrap(), 4);
        assert_eq!(plain.run_once(read).await.unwrap(), 4);
        assert_eq!(cache.get_or_load(&name, || plain.run(read)).await.unwrap(), 4);
        assert_eq!(retry.run(&rt, read).await.unwrap(), 4);
        assert_eq!(hedge.run(&rt, read).await.unwrap(), 4);
        assert_eq!(hedge.run_once(&rt, read).await.unwrap(), 4);
        assert_eq!(Fallback::value(7).run(database.read(&name)).await.unwrap(), 4);
    })
    .await;
}

async fn batchers_and_debouncers<R: Runtime>(rt: R) {
    request(&rt, &(Arc::new(Database(1)), rt.clone()), |(database, rt)| async move {
        let own = Arc::clone(&database);
        let load = async move |names: Vec<String>| own.read_many(names).await;
        let batcher = Batcher::builder_keyed(&rt, load).max_weight(9, String::len).build().unwrap();
        assert_eq!(batcher.call("ada".to_owned()).await.unwrap(), Some(1));
        batcher.shutdown().await;

        let save = async move |(name, _): (String, u32)| database.read(&name).await.map(drop);
        let debouncer =
            Debouncer::builder(&rt, LONG * 100, None).concurrency(1).build(save).unwrap();
        debouncer.put("ada".to_owned(), 1).unwrap();
        assert!(debouncer.flush_key("ada", LONG).await);
        debouncer.put("bob".to_owned(), 2).unwrap();
        assert_eq!(debouncer.remove("bob").await, Some(2));
        assert!(debouncer.flush(LONG).await.is_empty());
        assert!(debouncer.shutdown(LONG).await.is_empty());
    })
    .await;
}

/// The items needn't be `Sync`.
async fn batch_writers<R: Runtime>(rt: R) {
    request(&rt, &(Arc::new(Database(1)), rt.clone()), |(database, rt)| async move {
        let write = async move |_: Vec<std::cell::Cell<u32>>| database.read("ada").await.map(drop);
        let writer = BatchWriter::builder(&rt, 10).build(write, |_| false).unwrap();
        timeout(&rt, LONG, writer.put(1.into())).await.unwrap().unwrap();
        writer.write(2.into(), LONG * 100).await.unwrap();
        writer.flush(LONG * 100).await.unwrap();
        writer.shutdown(LONG * 100).await.unwrap();
    })
    .await;
}

async fn endpoints<R: Runtime>(rt: R) {
    let policy =
        Policy::builder(&rt).retry(Retry::builder().any_error().build().unwrap()).timeout(LONG);
    let hosts = Endpoints::in_order(["ada"]).build(&rt).unwrap();
    let state = (hosts, policy.build().unwrap(), Arc::new(Database(1)));
    request(&rt, &state, |(hosts, policy, database)| async move {
        let database = &*database;
        assert_eq!(hosts.run(&policy, async |host, _| database.read(&host).await).await, Ok(4));
        let read = async |host: Arc<&'static str>, _| database.read(&host).await;
        assert_eq!(hosts.run_unhedged(&policy, read).await, Ok(4));
        assert_eq!(hosts.run_once(&policy, |host, _| database.read(*host)).await, Ok(4));
        assert_eq!(hosts.run_once_with(&policy, |_| false, read).await, Ok(4));
    })
    .await;
}

async fn limits<R: Runtime>(rt: R) {
    let permits = ConcurrencyLimiter::new(&rt, 10).unwrap();
    let rate = Rate::per_second(1_000).unwrap();
    let calls = RateLimiter::new(&rt, rate, 1_000).unwrap();
    let logins = KeyedRateLimiter::<String>::new(&rt, rate, 1_000).unwrap();
    let adaptive = AdaptiveRateLimiter::<String>::new(&rt).initial(rate).unwrap();
    let state = Arc::new((permits, calls, logins, adaptive, Database(1)));
    request(&rt, &state, |state| async move {
        let (permits, calls, logins, adaptive, database) = &*state;
        let name = "ada".to_owned();
        drop(permits.acquire().await.unwrap());
        drop(permits.acquire_many(2).await.unwrap());
        drop(permits.acquire_owned().await.unwrap());
        drop(permits.acquire_many_owned(2).await.unwrap());
        calls.acquire().await.unwrap();
        calls.acquire_many(2).await.unwrap();
        logins.acquire(&name).await.unwrap();
        logins.acquire_many("ada", 2).await.unwrap();
        adaptive.acquire(name.as_str()).await.unwrap();
        drop(acquire_all((permits, calls)).await.unwrap());
        assert_eq!(permits.run(database.read(&name)).await.unwrap().unwrap(), 4);
    })
    .await;
}

#[derive(Clone)]
struct Login(String);

impl Event for Login {
    const NAME: &'static str = "login";
}

async fn events<R: Runtime>(rt: R) {
    let emitter = EventEmitter::new();
    let topics = Topics::retaining(10);
    request(&rt, &(emitter, topics, rt.clone()), |(emitter, topics, rt)| async move {
        let name = "ada".to_owned();
        let suffix = name.clone();
        let listener = emitter.on(async move |login: &Login| assert!(login.0.ends_with(&suffix)));
        assert!(emitter.emit(Login(name.clone())).await.is_ok());
        assert!(emitter.emit_named(format!("{name}.left"), 7).await.is_ok());
        assert!(emitter.emit_any(AnyEvent::new(Login(name.clone()))).await.is_ok());
        let (replayed, _) = emitter.on_replayed(async |_: &Login| {}).await;
        replayed.off().await;
        listener.off().await;
        let waits = emitter.of::<Login>().wait_for(|login| login.0.len() == 3);
        emitter.emit(Login(name.clone())).await;
        drop(waits.await);
        let view = emitter.of::<Login>();
        let buffered =
            view.subscribe_buffered(&rt, Overflow::Latest, async |_: &Login| {}).unwrap();
        buffered.shutdown(LONG).await.unwrap();

        let mut logins = topics.subscribe("login.*", Overflow::DropOldest(9)).unwrap();
        topics.publish(format!("login.{name}"), name.clone()).await.unwrap();
        topics.publish_retained("login.last", name.clone()).await.unwrap();
        topics.publish_batch("login.all", vec![name.clone(), name]).await.unwrap();
        assert!(logins.recv().await.is_some());
    })
    .await;
}

async fn queues<R: Runtime>(rt: R) {
    let fifo = Arc::new(Queue::<String>::bounded(9).unwrap());
    let lifo = Arc::new(LifoQueue::<String>::bounded(9).unwrap());
    let urgent = Arc::new(PriorityQueue::<u32, String>::bounded(9).unwrap());
    request(&rt, &(fifo, lifo, urgent), |(fifo, lifo, urgent)| async move {
        let name = "ada".to_owned();
        fifo.put(name.clone()).await.unwrap();
        lifo.put(name.clone()).await.unwrap();
        urgent.put(7, name.clone()).await.unwrap();
        assert_eq!(fifo.get().await.unwrap(), name);
        assert_eq!(lifo.get().await.unwrap(), name);
        assert_eq!(urgent.get().await.unwrap(), (7, name.clone()));
        fifo.task_done().unwrap();
        fifo.join().await;
        fifo.put(name.clone()).await.unwrap();
        assert_eq!(fifo.get_batch(5).await.unwrap(), ["mail"].map(|_| name.clone()));
        fifo.put(name).await.unwrap();
        assert_eq!(fifo.get_batch_into(&mut Vec::new(), 5).await.unwrap(), 1);
        (0..2).for_each(|_| fifo.task_done().unwrap());
        Latch::new(0).wait().await;
    })
    .await;
}

async fn pipelines<R: Runtime>(rt: R) {
    let length = async |word: String| Ok::<_, String>(word.len());
    let lengths = pipeline::<String>().then(length).build().unwrap();
    let state = (lengths, rt.clone());
    let words = || ["one", "three"].map(str::to_owned);
    request(&rt, &state, move |(lengths, rt)| async move {
        assert_eq!(lengths.run(&rt, stream::iter(words())).collect().await.0, [3, 5]);
    })
    .await;
    request(&rt, &state, move |(lengths, rt)| async move {
        // The body owns what it uses: only on a boxed pipeline can it borrow.
        let sum = Arc::new(AtomicUsize::new(0));
        let all = Arc::clone(&sum);
        let add = async move |length| {
            all.fetch_add(length, Ordering::Relaxed);
        };
        assert!(lengths.run(&rt, stream::iter(words())).for_each(add).await.error.is_none());
        assert_eq!(sum.load(Ordering::Relaxed), 8);
    })
    .await;
    request(&rt, &state, move |(lengths, rt)| async move {
        let opened = lengths.open(&rt).await.unwrap();
        assert_eq!(opened.process("one".to_owned()).await.unwrap(), 3);
        opened.close().await.unwrap();
    })
    .await;
    request(&rt, &state, move |(lengths, rt)| async move {
        let opened = lengths.open(&rt).await.unwrap();
        let words = words();
        assert_eq!(opened.process_many(words.iter().cloned()).await.unwrap(), [3, 5]);
    })
    .await;
}

async fn streams<R: Runtime>(rt: R) {
    let database = Arc::new(Database(1));
    let words = || stream::iter(["one", "three"].map(str::to_owned));
    request(&rt, &database, move |database| async move {
        let reads =
            || words().map_async(2, async |word: String| database.read(&word).await).unwrap();
        // The bodies own what they use, as above.
        let sum = Arc::new(AtomicUsize::new(0));
        let all = Arc::clone(&sum);
        let add = async move |read: Result<Result<u32, Infallible>, _>| {
            all.fetch_add(read.unwrap().unwrap() as usize, Ordering::Relaxed);
        };
        reads().for_each(add.clone()).await;
        let add = async move |read| {
            add(read).await;
            Ok::<_, Infallible>(())
        };
        reads().try_for_each(add).await.unwrap();
        assert_eq!(reads().by_key_in_order(String::len).count().await, 2);
        assert_eq!(sum.load(Ordering::Relaxed), 20);
        let mut reads = pin!(reads());
        while let Some(read) = reads.next().await {
            reads.as_mut().beside(async { assert!(read.is_ok()) }).await;
        }
    })
    .await;
}

async fn tasks_and_times<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(8).unwrap();
    request(&rt, &(executor.clone(), rt.clone()), |(executor, rt)| async move {
        let name = "ada".to_owned();
        assert_eq!(executor.run(async { 7 }).await.unwrap(), 7);
        assert_eq!(executor.run_blocking(|| 7).await.unwrap(), 7);
        assert_eq!(executor.gather([ready(Ok::<_, ()>(7))]).await.unwrap(), [7]);
        let lengths =
            executor.map(vec![name.clone()], async |name: String| Ok::<_, ()>(name.len()));
        assert_eq!(lengths.await.unwrap(), [3]);
        let inline = executor.inline().map([&name], async |name: &String| Ok::<_, ()>(name.len()));
        assert_eq!(inline.await.unwrap(), [3]);

        let mut group = TimeoutGroup::new(&rt, LONG).unwrap();
        group.spawn(async { 7 });
        assert_eq!(group.join().await.len(), 1);
        interval(&rt, ms(1)).unwrap().tick().await;
        sleep(&rt, ms(1)).await.unwrap();
        sleep_until(&rt, rt.now()).await.unwrap();
        assert_eq!(timeout(&rt, LONG, async { name.len() }).await.unwrap(), 3);
        assert_eq!(until_deadline(&rt, async { name.len() }).await.unwrap(), 3);
        let run = Deadline::after(&rt, LONG).run(&rt, async { name.len() });
        assert_eq!(run.await.unwrap(), 3);
        assert_eq!(Deadline::after(&rt, LONG).attach(async { name.len() }).await, 3);
        assert_eq!(rt.spawn(async { 3 }).detach_on_drop().await.unwrap(), 3);

        let stop = CancellationToken::new();
        assert_eq!(stop.run_until_cancelled(async { name.len() }).await, Some(3));
        let supervisor = Supervisor::new(&rt, &stop);
        let job = async || Ok::<_, Infallible>(());
        let trigger = supervisor.try_spawn_at_fixed_rate("job", rt.now(), LONG, job).unwrap();
        trigger.run_now().await.unwrap();
        supervisor.run_until(async { assert_eq!(name.len(), 3) }, LONG).await.unwrap();
        supervisor.shutdown(LONG).await.unwrap();
        stop.cancelled().await;
    })
    .await;
    drop(executor.shutdown(Drain::within(LONG)).await);
    let shuts_down = async move { drop(executor.shutdown(Drain::within(LONG)).await) };
    rt.spawn(shuts_down).await.unwrap();
}

async fn scopes_and_observables<R: Runtime>(rt: R) {
    request(&rt, &rt.clone(), |rt| async move {
        let name = "ada".to_owned();
        let outcome = ResourceScope::new(&rt).run(async |scope| {
            scope.defer("log", async || {});
            scope.add_opening("file", async { Ok::<_, Infallible>("a") }, async |_| {}).await?;
            scope.add_task("server", async |stop| stop.cancelled().await);
            scope.add_task("feeds", |stop| Supervisor::new(&rt, &stop));
            scope.serve_until(async {}, Duration::from_mins(1)).await;
            Ok::<_, Infallible>(name.len())
        });
        assert_eq!(outcome.await.into_result().unwrap(), 3);
        ResourceScope::new(&rt).close().await.unwrap();

        let length = Observable::new(name.len());
        let mut watch = length.watch();
        length.set(4);
        assert_eq!(watch.changed().await.as_deref(), Some(&4));
        assert!(watch.wait_for(|length| *length > name.len()).await.is_some());
        let ages = ObservableMap::new();
        let mut changes = ages.changes(9).unwrap();
        ages.insert(name, 36);
        assert!(changes.next().await.is_some());

        let monitor = Monitor::builder(&rt).without_system().build().unwrap();
        monitor.start();
        monitor.delivered().await;
        monitor.shutdown().await;
    })
    .await;
}

on_every_runtime!(
    seeds = 2;
    caches,
    shared_caches,
    policies,
    batchers_and_debouncers,
    batch_writers,
    endpoints,
    limits,
    events,
    queues,
    pipelines,
    streams,
    tasks_and_times,
    scopes_and_observables,
);

#[expect(dead_code, reason = "it is only compiled")]
fn any_limiter<L: Limiter + 'static>(
    limiter: Arc<L>,
) -> impl Future<Output: Send> + Send + 'static {
    async move { limiter.run(async { Duration::ZERO }).await }
}
