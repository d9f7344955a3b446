//! Changing settings while policies, limiters and breakers are in use.

use std::any::TypeId;
use std::assert_matches;
use std::sync::{Arc, Barrier, Mutex};
use std::thread;
use std::time::Duration;

use mtaio::limit::{
    AdaptiveConcurrency, AdaptiveConcurrencySettings, AdaptiveRateLimiter, AdaptiveRateSettings,
    ConcurrencyLimiter, ConcurrencySettings, KeyedRateLimiter, Limiter, Rate, RateLimiter,
    RateRule, RateSettings, ResourceLimiter, ResourceSettings, WindowLimiter,
};
use mtaio::policy::{
    Always, BreakerSettings, BudgetSettings, CircuitBreaker, GaveUp, HedgeSettings, Policy,
    PolicyError, PolicyEvent, PolicySettings, RetrySettings,
};
use mtaio::settings::{CacheSettings, ServiceSettings, WindowSettings};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Cancel, Explore, Schedule, Sim};
use mtaio_test::{
    FAULTS, Host, LONG, TokioCurrentThread, WORKER, done_or_dropped, first_seeds, in_virtual_time,
    ms, on_every_runtime, poll_once,
};

/// The components of a service, all in use.
#[derive(Clone)]
struct Parts {
    policy: Policy<String>,
    breaker: CircuitBreaker,
    permits: ConcurrencyLimiter,
    rate: RateLimiter,
    window: WindowLimiter,
    keyed: KeyedRateLimiter<u32>,
    resource: ResourceLimiter,
    adaptive: AdaptiveConcurrency,
    adaptive_rate: AdaptiveRateLimiter<u32>,
}

fn below<R: Runtime>(rt: &R, n: u32) -> u32 {
    ((u128::from(rt.entropy()) * u128::from(n)) >> 64) as u32
}

fn any_rate<R: Runtime>(rt: &R) -> RateSettings {
    let rate = Rate::per_second([400, 1_000, 3_000][below(rt, 3) as usize]).unwrap();
    RateSettings { rate, burst: 1 + below(rt, 4) }
}

fn any_window<R: Runtime>(rt: &R) -> WindowSettings {
    WindowSettings { limit: 1 + below(rt, 4), window: ms(2), ..Default::default() }
}

fn any_permits<R: Runtime>(rt: &R) -> ConcurrencySettings {
    let longest_wait = (below(rt, 2) == 0).then_some(LONG);
    ConcurrencySettings { limit: 1 + below(rt, 4), longest_wait, max_waiting: Some(100) }
}

fn any_resource<R: Runtime>(rt: &R) -> ResourceSettings {
    ResourceSettings { concurrency: any_permits(rt), rate: any_rate(rt) }
}

fn any_adaptive<R: Runtime>(rt: &R) -> AdaptiveConcurrencySettings {
    let (min, start) = (1 + below(rt, 3), 1 + below(rt, 5));
    let longest_wait = (below(rt, 2) == 0).then_some(LONG);
    AdaptiveConcurrencySettings { min, max: min + 2, start, longest_wait, ..Default::default() }
}

fn any_adaptive_rate<R: Runtime>(rt: &R) -> AdaptiveRateSettings {
    let RateSettings { rate, burst } = any_rate(rt);
    let rule = [RateRule::Recovering, RateRule::Steps, RateRule::aimd(rate)][below(rt, 3) as usize];
    AdaptiveRateSettings { initial: rate, min: rate, burst, rule, ..Default::default() }
}

fn any_breaker<R: Runtime>(rt: &R) -> BreakerSettings {
    BreakerSettings {
        window: 10 + below(rt, 20),
        time_window: (below(rt, 3) == 0).then(|| ms(50 + u64::from(below(rt, 100)))),
        slow_after: (below(rt, 2) == 0).then_some(LONG),
        ..BreakerSettings::default()
    }
}

/// Settings under which every call succeeds.
fn any_policy<R: Runtime>(rt: &R) -> PolicySettings {
    let one_of_two = || below(rt, 2) == 0;
    let hedge = HedgeSettings { after: LONG / 4, at_most: 2 };
    PolicySettings {
        deadline: one_of_two().then_some(LONG),
        retry: one_of_two().then(RetrySettings::default),
        budget: one_of_two().then(BudgetSettings::default),
        hedge: one_of_two().then_some(hedge),
        breaker: one_of_two().then(|| any_breaker(rt)),
        adaptive_rate: one_of_two(),
        timeout: one_of_two().then_some(LONG / 2),
    }
}

impl Parts {
    fn new<R: Runtime>(rt: &R) -> Self {
        let policy = Policy::builder(rt).settings(&any_policy(rt), Always).unwrap();
        Self {
            policy: policy.build().unwrap(),
            breaker: {
                let breaker = CircuitBreaker::builder(rt).build().unwrap();
                breaker.apply(&any_breaker(rt)).unwrap();
                breaker
            },
            permits: ConcurrencySettings { limit: 2, ..Default::default() }.build(rt).unwrap(),
            rate: any_rate(rt).build(rt).unwrap(),
            window: any_window(rt).build(rt).unwrap(),
            keyed: any_rate(rt).build_keyed(rt).unwrap(),
            resource: any_resource(rt).build(rt).unwrap(),
            adaptive: any_adaptive(rt).build(rt).unwrap(),
            adaptive_rate: any_adaptive_rate(rt).build(rt).unwrap(),
        }
    }

    /// Applies random settings to one of the components. One in ten is invalid, and changes nothing.
    fn change<R: Runtime>(&self, rt: &R) {
        match below(rt, 10) {
            0 => self.policy.apply(&any_policy(rt)).unwrap(),
            1 => self.breaker.apply(&any_breaker(rt)).unwrap(),
            2 => self.permits.apply(&any_permits(rt)).unwrap(),
            3 => self.rate.apply(&any_rate(rt)).unwrap(),
            4 => self.keyed.apply(&any_rate(rt)).unwrap(),
            5 => self.resource.apply(&any_resource(rt)).unwrap(),
            6 => self.adaptive.apply(&any_adaptive(rt)).unwrap(),
            7 => self.adaptive_rate.apply(&any_adaptive_rate(rt)).unwrap(),
            8 => self.window.apply(&any_window(rt)).unwrap(),
            _ => {
                let before = (self.permits.limit(), self.rate.burst(), self.keyed.rate());
                let others = || (self.resource.concurrency().limit(), self.adaptive.limit());
                let others_before = others();
                let none = ConcurrencySettings { limit: 0, ..Default::default() };
                let no_time = PolicySettings { timeout: Some(Duration::ZERO), ..any_policy(rt) };
                assert!(self.permits.apply(&none).is_err());
                assert!(self.policy.apply(&no_time).is_err());
                assert!(self.rate.apply(&RateSettings { burst: 0, ..any_rate(rt) }).is_err());
                assert!(self.keyed.apply(&RateSettings { burst: 0, ..any_rate(rt) }).is_err());
                let no_burst = RateSettings { burst: 0, ..any_rate(rt) };
                let resource = ResourceSettings { rate: no_burst, ..any_resource(rt) };
                assert!(self.resource.apply(&resource).is_err());
                let empty = AdaptiveConcurrencySettings { max: 0, ..any_adaptive(rt) };
                assert!(self.adaptive.apply(&empty).is_err());
                let empty = AdaptiveRateSettings { most_resources: 0, ..any_adaptive_rate(rt) };
                assert!(self.adaptive_rate.apply(&empty).is_err());
                assert_eq!(others(), others_before);
                let after = (self.permits.limit(), self.rate.burst(), self.keyed.rate());
                assert_eq!(before, after);
            }
        }
    }

    async fn call<R: Runtime>(&self, rt: &R, number: u32) -> Result<u32, PolicyError<String>> {
        let (parts, rt) = (self.clone(), rt.clone());
        let call = async move |_| {
            let Self { breaker, permits, rate, window, keyed, resource, adaptive, .. } = &parts;
            // A weight that is possible when the call begins to wait, and may be too heavy after that. On real
            // threads, settings could change in between.
            let is_simulated = TypeId::of::<R>() == TypeId::of::<Sim>();
            let weight = |most: u32| if is_simulated { 1 + number % most } else { 1 };
            let permit = permits.acquire_many(weight(permits.limit()));
            let _permit = permit.await.map_err(|error| error.to_string())?;
            let tokens = rate.acquire_many(weight(rate.burst()));
            tokens.await.map_err(|error| error.to_string())?;
            let calls = window.acquire_many(weight(window.stats().limit));
            calls.await.map_err(|error| error.to_string())?;
            let key = number % 2;
            let tokens = keyed.acquire_many(&key, weight(keyed.burst()));
            tokens.await.map_err(|error| error.to_string())?;
            let both = resource.concurrency().limit().min(resource.rate().burst());
            let both = resource.acquire_many(weight(both));
            let _both = both.await.map_err(|error| error.to_string())?;
            parts.adaptive_rate.acquire(&key).await.map_err(|error| error.to_string())?;
            let work = async {
                rt.sleep(ms(1)).await;
                Ok::<_, String>(number)
            };
            let work = adaptive.run(breaker.run(work)).await.map_err(|error| error.to_string())?;
            work.map_err(|error| error.to_string())
        };
        self.policy.run(call).await
    }
}

/// No caller is lost while settings change, and all permits are released.
async fn nothing_is_lost_when_settings_change<R: Runtime>(rt: R) {
    let parts = Parts::new(&rt);
    let workers: Vec<_> = (0..5)
        .map(|worker| {
            let (own, parts) = (rt.clone(), parts.clone());
            rt.spawn_named(WORKER, async move {
                for call in 0..3 {
                    let number = 10 * worker + call;
                    assert_eq!(parts.call(&own, number).await, Ok(number));
                }
            })
        })
        .collect();
    for _ in 0..12 {
        rt.sleep(ms(below(&rt, 3).into())).await;
        parts.change(&rt);
    }
    for worker in workers {
        done_or_dropped(worker.await);
    }
    let stats = parts.permits.stats();
    assert_eq!((stats.in_use, stats.waiting, parts.rate.stats().waiting), (0, 0, 0));
    assert_eq!(parts.window.stats().waiting, 0);
    assert!(parts.permits.try_acquire_many(stats.limit).is_ok());
    let (resource, adaptive) = (&parts.resource, parts.adaptive.stats().concurrency);
    assert_eq!((resource.concurrency().stats().in_use, resource.waiting()), (0, 0));
    assert_eq!((adaptive.in_use, adaptive.waiting), (0, 0));
    assert_eq!((adaptive.limit, parts.adaptive_rate.stats().waiting), (parts.adaptive.limit(), 0));
    assert_eq!(parts.call(&rt, 7).await, Ok(7));
}

/// With fewer seeds than other tests, since a run has many awaits.
#[test]
#[ignore = "slow"]
fn nothing_is_lost_wherever_callers_are_dropped() {
    let explore = || {
        Explore::new().max_polls(50_000).seeds(first_seeds(5)).cancel(Cancel::AtEveryAwait(WORKER))
    };
    for explore in [explore(), explore().schedule(Schedule::Pct(2)).faults(FAULTS)] {
        Sim::explore(explore, nothing_is_lost_when_settings_change);
    }
}

async fn a_running_call_keeps_its_settings<R: Runtime>(rt: R) {
    let mut settings = PolicySettings { retry: None, timeout: None, ..PolicySettings::default() };
    let policy = Policy::builder(&rt).settings(&settings, Always).unwrap().build().unwrap();
    let slow = |time: Duration| {
        let rt = rt.clone();
        policy.run(async move |_| {
            rt.sleep(time).await;
            Ok::<_, ()>(1)
        })
    };
    let mut running = Box::pin(slow(ms(60)));
    assert!(poll_once(&mut running).await.is_pending());
    settings.timeout = Some(ms(5));
    policy.clone().apply(&settings).unwrap();
    assert_eq!(running.await, Ok(1));
    assert!(slow(LONG).await.unwrap_err().elapsed().is_some());
}

async fn an_open_breaker_stays_open<R: Runtime>(rt: R) {
    let breaker = BreakerSettings { window: 2, open_for: LONG, ..BreakerSettings::default() };
    let settings = PolicySettings { breaker: Some(breaker), ..PolicySettings::default() };
    let events = Arc::new(Mutex::new(Vec::new()));
    let told = Arc::clone(&events);
    let listener = move |event: &PolicyEvent| told.lock().unwrap().push(*event);
    let policy = Policy::builder(&rt).listener(Arc::new(listener));
    let policy = policy.settings(&settings, Always).unwrap().build().unwrap();
    for _ in 0..2 {
        assert!(policy.run_once(async |_| Err::<(), _>(())).await.is_err());
    }
    policy.apply(&PolicySettings { retry: None, ..settings }).unwrap();
    let rejected = policy.run(async |_| Ok::<_, ()>(())).await;
    assert_matches!(rejected, Err(PolicyError::Open(_)));
    // The policy's listener receives each of the breaker's events once.
    let events = events.lock().unwrap().clone();
    let count = |wanted| events.iter().filter(|event| **event == wanted).count();
    assert_eq!(count(PolicyEvent::Opened { open_for: Some(LONG) }), 1, "{events:?}");
    assert_eq!(count(PolicyEvent::Limited), 1, "{events:?}");
}

async fn settings_have_to_fit_the_stages_around_them<R: Runtime>(rt: R) {
    let timeout = Some(ms(500));
    let settings =
        PolicySettings { deadline: None, retry: None, timeout, ..PolicySettings::default() };
    let policy =
        Policy::<String>::builder(&rt).deadline(ms(1_000)).settings(&settings, Always).unwrap();
    let policy = policy.build().unwrap();
    let longer = PolicySettings { timeout: Some(ms(2_000)), ..settings.clone() };
    assert_eq!(policy.apply(&longer).unwrap_err().field(), "timeout");
    policy.apply(&settings).unwrap();

    let fixed = Policy::<String>::builder(&rt).timeout(LONG).build().unwrap();
    assert_eq!(fixed.apply(&settings).unwrap_err().field(), "settings");
}

/// The budget keeps what calls have deposited.
async fn a_retry_budget_keeps_its_balance<R: Runtime>(rt: R) {
    let retry = RetrySettings { max_attempts: 9, first_delay: ms(1), ..Default::default() };
    let budget = BudgetSettings { ratio: 0.5, min_per_second: 0, max_saved: 100 };
    let settings = PolicySettings {
        retry: Some(retry),
        budget: Some(budget),
        breaker: None,
        ..PolicySettings::default()
    };
    let policy = Policy::builder(&rt).settings(&settings, Always).unwrap().build().unwrap();
    for _ in 0..6 {
        assert!(policy.run(async |_| Ok::<_, ()>(())).await.is_ok());
    }
    let budget = BudgetSettings { ratio: 0.001, ..budget };
    policy.apply(&PolicySettings { budget: Some(budget), ..settings }).unwrap();
    let failed = policy.run(async |_| Err::<(), _>(())).await.unwrap_err();
    assert_eq!(failed.attempts(), 1 + 3);
    assert_matches!(failed, PolicyError::Exhausted(error) if error.reason == GaveUp::Budget);
}

/// The cache takes fewer entries than it has shards. A window can't change while it is in use.
async fn a_file_applies_to_all_components_or_to_none<R: Runtime>(rt: R) {
    let name = || "shop".to_owned();
    let mut file = ServiceSettings::default();
    let policy = PolicySettings {
        retry: None,
        deadline: None,
        timeout: Some(ms(500)),
        ..Default::default()
    };
    file.policies.insert(name(), policy.clone());
    file.rate_limits.insert(name(), RateSettings { burst: 1, ..any_rate(&rt) });
    file.window_limits.insert(name(), WindowSettings::default());
    file.caches.insert(name(), CacheSettings { capacity: 100, ..Default::default() });
    let policy_in_use =
        Policy::<String>::builder(&rt).deadline(ms(1_000)).settings(&policy, Always).unwrap();
    let policy_in_use = policy_in_use.build().unwrap();
    let rate = file.rate_limit("shop").unwrap().build(&rt).unwrap();
    let window = file.window_limit("shop").unwrap().build(&rt).unwrap();
    let cache = file.cache("shop").unwrap().builder::<u32, u32>().shards(4).build(&rt).unwrap();
    let apply = |file: &ServiceSettings| {
        let result = file.apply(&[
            ("shop", &rate),
            ("shop", &cache),
            ("shop", &policy_in_use),
            ("shop", &window),
        ]);
        (result.err().map(|error| error.field()), rate.burst(), cache.capacity())
    };
    assert_eq!(apply(&file), (None, 1, 100));

    file.rate_limits.get_mut("shop").unwrap().burst = 2;
    file.caches.get_mut("shop").unwrap().capacity = 50;
    file.policies.get_mut("shop").unwrap().timeout = Some(ms(2_000));
    assert_eq!(apply(&file), (Some("timeout"), 1, 100));
    file.policies.insert(name(), policy);
    file.window_limits.get_mut("shop").unwrap().window = ms(7);
    assert_eq!(apply(&file), (Some("window"), 1, 100));
    file.window_limits.clear();
    assert_eq!(apply(&file), (Some("window_limits"), 1, 100));
    file.window_limits.insert(name(), WindowSettings { limit: 3, ..Default::default() });
    file.caches.get_mut("shop").unwrap().capacity = 2;
    assert_eq!(apply(&file), (None, 2, 4));
    assert_eq!(window.stats().limit, 3);
}

/// Threads that change a policy concurrently leave all of its stages with one thread's settings.
#[test]
fn concurrent_changes_do_not_mix() {
    let breaker = BreakerSettings { open_for: LONG, ..BreakerSettings::default() };
    let retry = RetrySettings { max_attempts: 2, first_delay: ms(1), ..Default::default() };
    let strict = PolicySettings {
        breaker: Some(BreakerSettings { window: 1, ..breaker }),
        retry: None,
        ..PolicySettings::default()
    };
    let patient =
        PolicySettings { breaker: Some(breaker), retry: Some(retry), ..PolicySettings::default() };
    TokioCurrentThread::run(async |rt| {
        for _ in 0..100 {
            let policy = Policy::builder(&rt).settings(&patient, Always).unwrap().build().unwrap();
            let begin = Barrier::new(2);
            thread::scope(|scope| {
                for settings in [&strict, &patient] {
                    let (policy, begin) = (&policy, &begin);
                    scope.spawn(move || {
                        begin.wait();
                        (0..20).for_each(|_| policy.apply(settings).unwrap());
                    });
                }
            });
            let failed = policy.run(async |_| Err::<(), _>(())).await.unwrap_err();
            let is_open = policy.run(async |_| Ok::<_, ()>(())).await.is_err();
            assert_eq!(is_open, failed.attempts() == 1, "{policy:?}");
        }
    });
}

on_every_runtime!(
    seeds = 20;
    a_retry_budget_keeps_its_balance,
    a_file_applies_to_all_components_or_to_none,
    nothing_is_lost_when_settings_change,
    an_open_breaker_stays_open,
    settings_have_to_fit_the_stages_around_them,
);

in_virtual_time!(seeds = 20; a_running_call_keeps_its_settings);
