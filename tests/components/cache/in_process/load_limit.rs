//! `finish_loads_within`: a load outlives its callers, but not its time limit.

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mtaio::cache::{LoadError, TtlCache, TtlCacheBuilder};
use mtaio::time::{Deadline, timeout};
use mtaio::{Runtime, RuntimeExt, Task};
use mtaio_sim::Sim;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::{
    Census, Gate, Host, LONG, SmolOwn, TokioMultiThread, WORKER, done_or_dropped, eventually, ms,
    on_every_runtime, poll_once, survives, watched,
};

use super::loading::{Cache, Origin};

type Loaded = Result<u32, LoadError<&'static str>>;

const HANGS: Duration = Duration::from_secs(1_000_000);

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn limited(limit: Duration) -> TtlCacheBuilder<u32, u32> {
    TtlCache::builder(100).finish_loads_within(limit)
}

/// A cache, and an origin whose loads return their number.
#[derive(Clone)]
struct Service<R: Runtime> {
    rt: R,
    cache: Cache,
    origin: Origin,
    running: Census,
}

impl<R: Runtime> Service<R> {
    fn new(rt: &R, builder: TtlCacheBuilder<u32, u32>) -> Self {
        let cache = Arc::new(builder.build(rt).expect("valid settings"));
        Self { rt: rt.clone(), cache, origin: Origin::default(), running: Census::default() }
    }

    /// Gets key 7, with a load that takes `latency`.
    fn get(&self, latency: Duration) -> impl Future<Output = Loaded> + use<R> {
        let Self { rt, cache, origin, running } = self.clone();
        let load = async move || {
            assert_eq!(Deadline::current(), None);
            let _running = running.enter();
            let number = origin.next();
            rt.sleep(latency).await;
            Ok(number)
        };
        async move { cache.get_or_refresh(&7, load).await }
    }

    fn spawn(&self, latency: Duration) -> Task<Loaded> {
        self.rt.spawn(self.get(latency))
    }

    /// Starts a load, and leaves it.
    async fn abandon(&self, latency: Duration) {
        assert!(timeout(&self.rt, ms(10), self.get(latency)).await.is_err());
    }

    /// Calls once a second with a timeout of 2.5 s, and returns how many calls got a value. Only
    /// the first load hangs.
    async fn serve_impatient_callers(&self, calls: usize) -> usize {
        let mut callers = Vec::new();
        for number in 0..calls {
            let rt = self.rt.clone();
            let get = self.get(if number == 0 { HANGS } else { ms(100) });
            callers.push(self.rt.spawn(async move { timeout(&rt, ms(2_500), get).await }));
            self.rt.sleep(secs(1)).await;
        }
        join_all(callers).await.iter().filter(|got| matches!(got, Ok(Ok(Ok(_))))).count()
    }
}

#[track_caller]
fn assert_reached<T: std::fmt::Debug>(loaded: &Result<T, LoadError<&str>>, limit: Duration) {
    let Err(LoadError::Elapsed(elapsed)) = loaded else { panic!("expected a timeout: {loaded:?}") };
    assert_eq!((elapsed.limit(), elapsed.is_inherited()), (limit, false));
}

async fn a_hung_load_blocks_a_busy_key_only_until_the_limit<R: Runtime>(rt: R) {
    let service = Service::new(&rt, limited(ms(9_200)));
    assert_eq!(service.serve_impatient_callers(30).await, 20);

    let stats = service.cache.stats();
    assert_eq!((stats.loads, stats.load_failures, service.running.most()), (1, 1, 1));
}

async fn a_load_is_cached_after_all_callers_have_left<R: Runtime>(rt: R) {
    let service = Service::new(&rt, limited(secs(9)));
    service.abandon(secs(5)).await;
    let joined = Deadline::after(&rt, secs(1)).run(&rt, service.get(HANGS)).await;
    assert_matches!(joined, Ok(Err(LoadError::Elapsed(elapsed))) if elapsed.is_inherited());
    rt.sleep(secs(5)).await;
    assert_eq!(service.cache.remove(&7), Some(1));

    // This time, the caller that started the load leaves at its deadline.
    let started = Deadline::after(&rt, secs(1)).run(&rt, service.get(secs(5))).await;
    assert_matches!(started, Ok(Err(LoadError::Elapsed(elapsed))) if elapsed.is_inherited());
    assert_eq!(service.get(HANGS).await.ok(), Some(2));
    assert_eq!((service.cache.stats().loads, service.cache.stats().load_failures), (2, 0));
}

async fn all_waiters_get_an_error_or_a_stale_value_at_the_limit<R: Runtime>(rt: R) {
    for stale in [None, Some(9)] {
        let service = Service::new(&rt, limited(secs(5)).stale_on_error(secs(60)));
        let cache = &service.cache;
        stale.into_iter().for_each(|value| cache.insert_with_ttl(7, value, ms(1)));
        rt.sleep(ms(2)).await;

        let began = rt.now();
        let starter = service.spawn(HANGS);
        rt.sleep(secs(1)).await;
        let many = cache.get_or_load_many(&[7], |_| pending::<Result<Vec<_>, _>>());
        let (starter, owning, borrowing, many) =
            futures::join!(starter, service.get(HANGS), cache.get_or_load(&7, pending), many);

        let many = many.map(|values| values[0].expect("the key should have a value"));
        for loaded in [starter.expect("the task should finish"), owning, borrowing, many] {
            match stale {
                Some(_) => assert_eq!(loaded.ok(), stale),
                None => assert_reached(&loaded, secs(5)),
            }
        }
        assert!((secs(5)..ms(5_100)).contains(&(rt.now() - began)));
        let stats = cache.stats();
        assert_eq!((stats.load_failures, stats.stale), (1, stale.map_or(0, |_| 4)));
        assert_eq!((service.origin.loads(), service.running.now()), (1, 0));
    }
}

async fn a_second_load_does_not_keep_waiters_beyond_the_limit<R: Runtime>(rt: R) {
    let service = Service::new(&rt, limited(secs(90)).error_ttl(secs(600)));
    service.abandon(HANGS).await;
    // At 60 s, this caller runs out of patience.
    let second = service.spawn(secs(50));
    rt.sleep(secs(70)).await;

    assert_reached(&service.get(HANGS).await, secs(90));
    assert_eq!(second.await.expect("the task should finish").ok(), Some(2));
    assert_eq!(service.cache.get(&7), Some(2));
}

async fn a_hung_refresh_is_dropped_and_retried<R: Runtime>(rt: R) {
    let builder = limited(secs(5)).default_ttl(secs(100)).refresh_ahead(0.1).max_refreshes(1);
    let service = Service::new(&rt, builder);
    service.cache.insert(7, 0);
    rt.sleep(secs(11)).await;

    // The second failure starts a backoff of 1 s.
    for failures in 1..=2 {
        assert_eq!(service.get(HANGS).await.ok(), Some(0));
        rt.sleep(ms(5_100)).await;
        assert_eq!((service.cache.stats().load_failures, service.running.now()), (failures, 0));
    }
    for expected in [0, 3] {
        assert_eq!(service.get(ms(1)).await.ok(), Some(0));
        rt.sleep(secs(1)).await;
        assert_eq!(service.cache.get(&7), Some(expected));
    }
}

async fn a_reload_continues_after_a_soft_timeout_until_the_limit<R: Runtime>(rt: R) {
    let builder = limited(secs(5)).stale_on_error(secs(60)).soft_timeout(ms(50));
    let service = Service::new(&rt, builder);
    service.cache.insert_with_ttl(7, 0, ms(1));
    rt.sleep(ms(2)).await;

    for (latency, expected) in [(HANGS, None), (secs(3), Some(2))] {
        assert_eq!(service.get(latency).await.ok(), Some(0));
        rt.sleep(secs(6)).await;
        assert_eq!((service.cache.get(&7), service.running.now()), (expected, 0));
    }
    let stats = service.cache.stats();
    assert_eq!((stats.loads, stats.load_failures, stats.stale), (1, 1, 2));
}

async fn an_invalidation_keeps_an_abandoned_load_out<R: Runtime>(rt: R) {
    let changes: [fn(&Cache); 3] = [
        |cache| assert_eq!(cache.remove(&7), None),
        |cache| cache.clear(),
        |cache| cache.invalidate_tag("1"),
    ];
    for change in changes {
        let builder = limited(secs(9)).tags_of(|_, value| [value.to_string()]);
        let service = Service::new(&rt, builder);
        service.abandon(secs(1)).await;
        change(&service.cache);

        assert_eq!(service.get(secs(2)).await.ok(), Some(2));
        assert_eq!(service.cache.get(&7), Some(2));
    }
}

async fn reaching_the_limit_is_cached_like_any_error<R: Runtime>(rt: R) {
    let service = Service::new(&rt, limited(secs(5)).error_ttl(secs(2)));
    service.abandon(HANGS).await;
    rt.sleep(secs(6)).await;
    assert_reached(&service.get(ms(1)).await, secs(5));

    rt.sleep(secs(1)).await;
    assert_eq!(service.get(ms(1)).await.ok(), Some(2));
    assert_eq!(service.cache.stats().error_hits, 1);
}

async fn a_loader_that_borrows_has_the_same_limit<R: Runtime>(rt: R) {
    let service = Service::new(&rt, limited(secs(1)).error_ttl(secs(60)));
    let cache = &service.cache;
    let load = async |latency| {
        assert_eq!(Deadline::current(), None);
        service.origin.next();
        rt.sleep(latency).await;
        Ok::<_, &str>(1)
    };
    assert_eq!(cache.get_or_load(&6, || load(ms(900))).await.ok(), Some(1));

    let one = || cache.get_or_load(&7, || load(secs(5)));
    let many = cache.get_or_load_many(&[8, 9], |_| async { Ok([(8, load(secs(5)).await?)]) });
    let (first, waiter, many) = futures::join!(one(), one(), many);
    for loaded in [first, waiter, one().await, cache.get_or_load(&9, || load(ms(1))).await] {
        assert_reached(&loaded, secs(1));
    }
    assert_reached(&many, secs(1));
    assert_eq!((service.origin.loads(), cache.stats().error_hits), (3, 2));
}

async fn a_deadline_before_the_limit_fails_only_its_own_caller<R: Runtime>(rt: R) {
    let cache = Service::new(&rt, limited(secs(5)).error_ttl(secs(60))).cache;
    let hangs = cache.get_or_load(&7, pending::<Result<u32, ()>>);
    let left = Deadline::after(&rt, secs(1)).run(&rt, hangs).await;
    assert_matches!(left, Ok(Err(LoadError::Elapsed(elapsed))) if elapsed.is_inherited());
    assert_eq!(cache.get_or_load(&7, async || Ok::<_, ()>(1)).await.ok(), Some(1));
}

async fn a_waiter_loads_after_an_abandoned_load_panics<R: Runtime>(rt: R) {
    let service = Service::new(&rt, limited(LONG).error_ttl(LONG));
    let gate = Gate::default();
    let opened = gate.clone();
    let mut caller =
        Box::pin(service.cache.get_or_refresh::<_, _, _, (), _>(&7, async move || {
            opened.passed().await;
            panic!("on purpose")
        }));
    assert!(poll_once(&mut caller).await.is_pending());
    drop(caller);

    let waiter = service.spawn(ms(1));
    eventually(&rt, "both ask", || service.cache.stats().misses == 2).await;
    gate.open();
    assert_eq!(waiter.await.expect("the task should finish").ok(), Some(1));
    assert_eq!(service.cache.stats().load_failures, 1);
}

async fn callers_that_come_and_go_share_one_load<R: Runtime>(rt: R) {
    let service = Service::new(&rt, limited(LONG * 6).load_patience(None));
    let gate = Gate::default();
    let callers = (0..20).map(|_| {
        let Service { rt, cache, origin, .. } = service.clone();
        let gate = gate.clone();
        let load = async move || {
            let number = origin.next();
            gate.passed().await;
            Ok::<_, &str>(number)
        };
        service.rt.spawn(async move { timeout(&rt, ms(1), cache.get_or_refresh(&7, load)).await })
    });
    assert!(join_all(callers).await.iter().all(|left| matches!(left, Ok(Err(_)))));

    gate.open();
    eventually(&rt, "the value is cached", || service.cache.contains(&7)).await;
    assert_eq!(service.origin.loads(), 1);
}

on_every_runtime!(seeds = 5; callers_that_come_and_go_share_one_load);

mtaio_test::in_virtual_time!(
    seeds = 5;
    a_hung_load_blocks_a_busy_key_only_until_the_limit,
    a_load_is_cached_after_all_callers_have_left,
    all_waiters_get_an_error_or_a_stale_value_at_the_limit,
    a_second_load_does_not_keep_waiters_beyond_the_limit,
    a_hung_refresh_is_dropped_and_retried,
    a_reload_continues_after_a_soft_timeout_until_the_limit,
    an_invalidation_keeps_an_abandoned_load_out,
    reaching_the_limit_is_cached_like_any_error,
    a_loader_that_borrows_has_the_same_limit,
    a_deadline_before_the_limit_fails_only_its_own_caller,
);

#[test]
fn a_panic_in_an_abandoned_load_passes_the_turn_on() {
    mtaio_test::TokioPaused::run(a_waiter_loads_after_an_abandoned_load_panics);
}

#[test]
fn each_load_runs_once_whichever_caller_is_cancelled() {
    survives(|rt| async move {
        let service = Service::new(&rt, limited(ms(20)).error_ttl(ms(10)).load_patience(None));
        let callers = (0..4).map(|number| {
            let service = service.clone();
            rt.spawn_named(if number < 2 { WORKER } else { "other" }, async move {
                // Only the first load hangs.
                loop {
                    let latency = if service.origin.loads() == 0 { HANGS } else { ms(5) };
                    match service.get(latency).await {
                        Ok(value) => return assert_eq!(value, 2),
                        failed => assert_reached(&failed, ms(20)),
                    }
                    service.rt.sleep(ms(4)).await;
                }
            })
        });
        for caller in join_all(callers).await {
            done_or_dropped(caller);
        }

        let stats = service.cache.stats();
        assert_eq!((stats.loads, stats.load_failures), (1, 1));
        assert_eq!((service.running.now(), service.running.most()), (0, 1));
    });
}

#[test]
fn a_key_is_not_blocked_once_the_runtime_is_gone() {
    fn check<H: Host>() {
        let cache = H::run(async |rt| {
            let service = Service::new(&rt, limited(HANGS));
            service.abandon(HANGS).await;
            service.cache
        });
        H::run(async |rt| {
            let hangs = cache.get_or_refresh(&7, pending::<Result<u32, ()>>);
            assert!(timeout(&rt, ms(1), hangs).await.is_err());
            assert_eq!(cache.get_or_refresh(&7, async || Ok::<_, ()>(5)).await.ok(), Some(5));
        });
    }
    watched("on tokio", check::<TokioMultiThread>);
    watched("on smol", check::<SmolOwn>);
}

/// Returns the warnings that `scenario` logs.
fn warnings(
    builder: TtlCacheBuilder<u32, u32>,
    scenario: impl AsyncFnOnce(Service<Sim>),
) -> String {
    let recorder = Recorder::warnings();
    let _guard = set_subscriber(recorder.clone());
    Sim::run(0, async |rt| scenario(Service::new(&rt, builder)).await);
    recorder.fields().join("\n")
}

#[test]
fn a_failure_is_a_warning_only_if_its_caller_has_left() {
    let logged = warnings(limited(secs(90)), async |service| {
        assert_reached(&service.get(HANGS).await, secs(90));
        service.abandon(HANGS).await;
        service.rt.sleep(secs(91)).await;
    });
    assert_eq!(logged.matches("a load failed after its caller had left").count(), 1, "{logged}");
}

/// The compiler can fail to prove that a future is `Send` if it holds types with lifetimes.
#[tokio::test]
async fn a_lookup_can_be_spawned_whatever_its_types() {
    type Name = Arc<dyn AsRef<str> + Send + Sync>;
    type Error = Box<dyn std::error::Error + Send + Sync>;
    let rt = mtaio_tokio::Tokio::current().unwrap();
    let cache = TtlCache::<&'static str, Name>::builder(9).finish_loads_within(LONG);
    let cache = Arc::new(cache.build(&rt).unwrap());

    let lookup = tokio::spawn(async move { cache.get_or_refresh(&"id", load).await.is_ok() });
    assert!(lookup.await.unwrap());

    async fn load() -> Result<Name, Error> {
        Ok(Arc::new("ada"))
    }
}
