//! A rate that learns from 429s, beside the other stages.

mod quotas;

use std::future::pending;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::anyhow;
use futures_util::future::{join_all, select};
use mtaio::keyed::{InUse, PerKey};
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::monitor::Registry;
use mtaio::policy::{
    BreakerState, CircuitBreaker, Endpoints, Hedge, HedgeSettings, Policy, PolicyError,
    PolicySettings, Retry, UnlessPermanent, give_up_if,
};
use mtaio::time::timeout;
use mtaio::{GiveUp, RetryAfter, Retryable, Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms, on_every_runtime};

type Calls = Policy<anyhow::Error>;

const SECOND: Duration = Duration::from_secs(1);

fn too_many(delay: Duration) -> anyhow::Error {
    RetryAfter::new(delay, "status 429").into()
}

fn paced(rt: &impl Runtime) -> Calls {
    Policy::builder(rt).adaptive_rate().build().unwrap()
}

fn adaptive() -> PolicySettings {
    PolicySettings { adaptive_rate: true, ..PolicySettings::default() }
}

fn hertz<E>(policy: &Policy<E>) -> Option<f64> {
    policy.adaptive_rate().map(Rate::to_hertz)
}

/// Makes `count` calls that get a 429. Two of them set a rate of 5 per second.
async fn throttle(policy: &Calls, count: u32, delay: Duration) {
    for _ in 0..count {
        let result = policy.run_once(async |_| Err::<(), _>(too_many(delay))).await;
        assert!(result.is_err_and(|error| error.failed().is_some()));
    }
}

async fn succeed(policy: &Calls) -> Result<(), PolicyError<anyhow::Error>> {
    policy.run(async |_| Ok(())).await
}

/// A vendor that responds in 20 ms, and serves 20 calls per second.
struct Vendor<R> {
    rt: R,
    quota: RateLimiter,
    served: AtomicU32,
    throttled: AtomicU32,
}

impl<R: Runtime> Vendor<R> {
    fn new(rt: &R) -> Self {
        let quota = RateLimiter::new(rt, Rate::per_second(20).unwrap(), 20).unwrap();
        Self { rt: rt.clone(), quota, served: 0.into(), throttled: 0.into() }
    }

    async fn request(&self) -> anyhow::Result<()> {
        let is_served = self.quota.try_acquire().is_ok();
        if is_served { &self.served } else { &self.throttled }.fetch_add(1, SeqCst);
        self.rt.sleep(ms(20)).await;
        if is_served { Ok(()) } else { Err(too_many(Duration::ZERO)) }
    }

    /// Lets 8 workers repeat `call`. Returns the calls that were served and throttled in the 30 s
    /// after a warm-up.
    async fn work_off(&self, call: impl AsyncFn()) -> (u32, u32) {
        let work = async |time| {
            let until = self.rt.now() + time;
            join_all((0..8).map(async |_| {
                while self.rt.now() < until {
                    call().await;
                    self.rt.sleep(ms(10)).await;
                }
            }))
            .await;
            (self.served.swap(0, SeqCst), self.throttled.swap(0, SeqCst))
        };
        work(30 * SECOND).await;
        work(30 * SECOND).await
    }
}

#[track_caller]
fn assert_near_quota((served, throttled): (u32, u32)) {
    assert!(served >= 450 && throttled <= 30, "{served} of 600 served, {throttled} throttled");
}

async fn all_stages_and_cancelled_callers_stay_near_the_quota<R: Runtime>(rt: R) {
    let vendor = Vendor::new(&rt);
    let permits = ConcurrencyLimiter::new(&rt, 6).unwrap();
    let hedge = Some(HedgeSettings { after: ms(300), at_most: 2 });
    let settings = PolicySettings { hedge, ..adaptive() };
    let builder = Policy::builder(&rt).settings(&settings, UnlessPermanent).unwrap();
    let policy = builder.concurrency_limit(&permits).build().unwrap();

    let counts = vendor.work_off(async || {
        let call = policy.run(|_| vendor.request());
        let patience = rt.sleep(ms(rt.entropy() % 2_000));
        select(Box::pin(call), Box::pin(patience)).await;
    });
    assert_near_quota(counts.await);
    assert_eq!(policy.breaker_stats().unwrap().opened, 0);
    assert_eq!(permits.stats().in_use, 0);
}

async fn without_the_stage_most_calls_are_throttled<R: Runtime>(rt: R) {
    let vendor = Vendor::new(&rt);
    let policy: Calls = Policy::builder(&rt).build().unwrap();
    let (served, throttled) =
        vendor.work_off(async || drop(policy.run(|_| vendor.request()).await)).await;
    assert!(throttled > 5 * served);
    assert_eq!(hertz(&policy), None);
}

async fn errors_that_the_service_has_served_count_toward_the_quota<R: Runtime>(rt: R) {
    let vendor = Vendor::new(&rt);
    let policy = paced(&rt);
    let look_up = async |_| -> anyhow::Result<()> {
        vendor.request().await?;
        Err(GiveUp::new("status 404").into())
    };
    assert_near_quota(vendor.work_off(async || drop(policy.run(look_up).await)).await);
}

async fn endpoints_share_the_rate<R: Runtime>(rt: R) {
    let vendor = Vendor::new(&rt);
    let endpoints = Endpoints::in_order(["eu", "us"]).build(&rt).unwrap();
    let policy = Policy::builder(&rt).settings(&adaptive(), UnlessPermanent).unwrap();
    let policy = policy.build().unwrap();

    let call = async || drop(endpoints.run(&policy, |_region, _attempt| vendor.request()).await);
    assert_near_quota(vendor.work_off(call).await);
}

async fn outages_and_timeouts_set_no_limit<R: Runtime>(rt: R) {
    let policy: Calls = Policy::builder(&rt).adaptive_rate().timeout(SECOND).build().unwrap();
    let open = CircuitBreaker::builder(&rt).build().unwrap();
    for _ in 0..30 {
        policy.run(|_| pending::<anyhow::Result<()>>()).await.unwrap_err();
        // The rejection of an inner breaker names a delay too.
        let fail = async |_| Ok(open.run(async { Err::<(), _>(std::fmt::Error) }).await?);
        policy.run(fail).await.unwrap_err();
    }
    assert!(open.stats().refused > 2);
    assert_eq!(hertz(&policy), None);
}

async fn an_inner_limiter_of_one_tenant_does_not_slow_the_others<R: Runtime>(rt: R) {
    let policy = paced(&rt);
    let tenant = RateLimiter::new(&rt, Rate::per_minute(1).unwrap(), 1).unwrap();
    tenant.try_acquire().unwrap();

    let start = rt.now();
    for _ in 0..20 {
        policy.run(async |_| Ok(tenant.try_acquire()?)).await.unwrap_err();
    }
    succeed(&policy).await.unwrap();
    assert_eq!((rt.now(), hertz(&policy)), (start, None));
}

#[test]
fn retryable_does_not_hide_an_errors_own_is_throttled() {
    struct Busy;

    impl Busy {
        const fn is_throttled(&self) -> bool {
            true
        }
    }

    impl Retryable for Busy {
        fn is_retryable(&self) -> bool {
            true
        }
    }

    let error = Arc::new(Busy);
    assert!(error.is_retryable() && error.is_throttled());
}

async fn a_breaker_counts_outages_but_not_429s<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    let policy: Calls = Policy::builder(&rt).breaker(&breaker).adaptive_rate().build().unwrap();
    throttle(&policy, 30, Duration::ZERO).await;
    assert_eq!(breaker.stats().failures, 0);

    succeed(&policy).await.unwrap();
    for _ in 0..10 {
        policy.run(async |_| Err::<(), _>(anyhow!("status 500"))).await.unwrap_err();
    }
    assert_eq!(breaker.state(), BreakerState::Open);
}

async fn the_wait_counts_toward_the_deadline_but_not_the_timeout<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    let builder = Policy::builder(&rt).deadline(ms(1_100)).breaker(&breaker).adaptive_rate();
    let policy: Calls = builder.timeout(ms(50)).build().unwrap();
    throttle(&policy, 2, Duration::ZERO).await;
    rt.sleep(2 * SECOND).await;

    let start = rt.now();
    let results = join_all((0..20).map(|_| succeed(&policy))).await;
    let errors = Vec::from_iter(results.into_iter().filter_map(Result::err));
    assert!((5..=14).contains(&errors.len()), "{} calls were rejected", errors.len());
    assert!(errors.iter().all(PolicyError::is_refused), "{errors:?}");
    assert!(rt.now() - start <= ms(1_110));
    assert_eq!(breaker.stats().failures, 0);
}

async fn a_burst_is_not_rejected_because_the_first_rate_is_low<R: Runtime>(rt: R) {
    let policy: Calls = Policy::builder(&rt).deadline(30 * SECOND).adaptive_rate().build().unwrap();
    for _ in 0..10 {
        succeed(&policy).await.unwrap();
    }
    throttle(&policy, 2, Duration::ZERO).await;
    assert!(join_all((0..500).map(|_| succeed(&policy))).await.iter().all(Result::is_ok));
}

async fn a_cancelled_waiter_leaves_its_turn_to_the_next<R: Runtime>(rt: R) {
    let policy = paced(&rt);
    throttle(&policy, 2, Duration::ZERO).await;
    succeed(&policy).await.unwrap();

    let start = rt.now();
    for _ in 0..10 {
        select(Box::pin(succeed(&policy)), Box::pin(rt.sleep(ms(10)))).await;
    }
    succeed(&policy).await.unwrap();
    assert!((ms(150)..=ms(210)).contains(&(rt.now() - start)), "{:?}", rt.now() - start);
}

async fn each_retry_and_each_hedged_call_waits_for_its_turn<R: Runtime>(rt: R) {
    let retry = Retry::constant(ms(1)).unless_permanent().build().unwrap();
    let hedge = Hedge::after(ms(10)).unwrap();
    let builder = Policy::builder(&rt).retry(retry).hedge(hedge).adaptive_rate();
    let policy: Calls = builder.build().unwrap();
    throttle(&policy, 2, Duration::ZERO).await;

    let starts = Mutex::new(Vec::new());
    let fail_slowly = async |_| {
        starts.lock().unwrap().push(rt.now());
        rt.sleep(SECOND).await;
        Err::<(), _>(anyhow!("status 500"))
    };
    policy.run(fail_slowly).await.unwrap_err();

    let starts = starts.into_inner().unwrap();
    assert_eq!(starts.len(), 6);
    assert!(starts.array_windows().all(|&[first, next]| next - first >= ms(195)), "{starts:?}");
}

async fn retry_after_pauses_all_callers_once_none_is_served<R: Runtime>(rt: R) {
    let policy = paced(&rt);
    let start = rt.now();
    for _ in 0..10 {
        throttle(&policy, 1, 1_800 * SECOND).await;
        for _ in 0..19 {
            succeed(&policy).await.unwrap();
        }
    }
    assert!(rt.now() - start < 30 * SECOND, "one tenant's delay should not pause the others");

    // The loop ends when a call has to wait for longer than its caller does.
    let refuse = || policy.run(async |_| Err::<(), _>(too_many(1_800 * SECOND)));
    let mut paused = rt.now();
    while let Ok(Err(PolicyError::Failed(_))) = timeout(&rt, 20 * SECOND, refuse()).await {
        paused = rt.now();
    }
    succeed(&policy).await.unwrap();
    assert!((59 * SECOND..=61 * SECOND).contains(&(rt.now() - paused)), "{:?}", rt.now() - paused);
}

async fn the_rate_recovers_after_a_time_of_only_429s<R: Runtime>(rt: R) {
    let vendor = Vendor::new(&rt);
    let policy = paced(&rt);
    let call = async || drop(policy.run(|_| vendor.request()).await);
    vendor.work_off(call).await;

    vendor.quota.pause_until(rt.now() + 60 * SECOND);
    let (_, throttled) = vendor.work_off(call).await;
    assert!(throttled <= 20, "{throttled} calls were throttled");
    assert_near_quota(vendor.work_off(call).await);
}

async fn the_rate_recovers_in_minutes_after_a_third_of_all_calls_got_a_429<R: Runtime>(rt: R) {
    let policy = paced(&rt);
    for _ in 0..40 {
        throttle(&policy, 1, Duration::ZERO).await;
        succeed(&policy).await.unwrap();
        succeed(&policy).await.unwrap();
    }
    assert!(hertz(&policy).unwrap() < 0.11, "{:?}", hertz(&policy));

    let start = rt.now();
    while hertz(&policy).unwrap() < 50.0 {
        succeed(&policy).await.unwrap();
    }
    assert!(rt.now() - start < 240 * SECOND, "{:?}", rt.now() - start);
}

async fn the_rate_does_not_grow_while_idle<R: Runtime>(rt: R) {
    let policy = paced(&rt);
    throttle(&policy, 2, Duration::ZERO).await;
    rt.sleep(3_600 * SECOND).await;
    for _ in 0..100 {
        succeed(&policy).await.unwrap();
        rt.sleep(2 * SECOND).await;
    }
    assert_eq!(hertz(&policy), Some(5.0));
}

async fn a_reload_switches_the_stage_and_keeps_its_rate<R: Runtime>(rt: R) {
    let policy = Policy::standard(&rt, give_up_if(|_: &anyhow::Error| false));
    let registry = Registry::new();
    registry.watch_policy("vendor", &policy).unwrap();
    throttle(&policy, 2, Duration::ZERO).await;
    assert_eq!(hertz(&policy), None);

    policy.apply(&adaptive()).unwrap();
    assert!(!registry.render().contains("mtaio_policy_adaptive_rate"));
    throttle(&policy, 2, Duration::ZERO).await;
    policy.apply(&PolicySettings { timeout: Some(SECOND), ..adaptive() }).unwrap();
    assert!(registry.render().contains("mtaio_policy_adaptive_rate{name=\"vendor\"} 5\n"));

    policy.apply(&PolicySettings::default()).unwrap();
    let start = rt.now();
    for _ in 0..20 {
        succeed(&policy).await.unwrap();
    }
    assert_eq!((rt.now(), hertz(&policy)), (start, None));
}

async fn each_key_has_its_own_rate_and_keeps_its_pause<R: Runtime>(rt: R) {
    let make = |rt: &mtaio::DynRuntime, _: Option<&u32>| Ok(paced(rt));
    let tenants = PerKey::builder(&rt).build(make).unwrap();
    let [throttled, other] = [1, 2].map(|tenant| tenants.get(&tenant).unwrap());
    throttle(&throttled, 8, 30 * SECOND).await;
    rt.sleep(20 * SECOND).await;

    let start = rt.now();
    succeed(&other).await.unwrap();
    assert_eq!((rt.now(), hertz(&other)), (start, None));
    assert!(!other.is_in_use());
    assert!(throttled.is_in_use(), "evicting the key would end its pause");
    rt.sleep(60 * SECOND).await;
    assert!(!throttled.is_in_use());
}

async fn a_second_adaptive_rate_is_rejected<R: Runtime>(rt: R) {
    let error = Calls::builder(&rt).adaptive_rate().adaptive_rate().build().unwrap_err();
    assert_eq!(error.field(), "adaptive_rate");
}

async fn calls_on_many_threads_all_get_their_turn<R: Runtime>(rt: R) {
    let policy = paced(&rt);
    for _ in 0..500 {
        succeed(&policy).await.unwrap();
    }
    throttle(&policy, 2, Duration::ZERO).await;

    let served = Arc::new(AtomicU32::new(0));
    let tasks = (0..50).map(|_| {
        let policy = policy.clone();
        let served = Arc::clone(&served);
        rt.spawn(async move { policy.run(async |_| Ok(served.fetch_add(1, SeqCst))).await.is_ok() })
    });
    assert!(join_all(tasks).await.into_iter().all(Result::unwrap));
    assert_eq!(served.load(SeqCst), 50);
}

on_every_runtime! {
    seeds = 20;
    a_second_adaptive_rate_is_rejected,
    calls_on_many_threads_all_get_their_turn,
}

in_virtual_time! {
    seeds = 20;
    #[ignore = "slow"]
    all_stages_and_cancelled_callers_stay_near_the_quota,
    #[ignore = "slow"]
    without_the_stage_most_calls_are_throttled,
    #[ignore = "slow"]
    errors_that_the_service_has_served_count_toward_the_quota,
    #[ignore = "slow"]
    endpoints_share_the_rate,
    outages_and_timeouts_set_no_limit,
    an_inner_limiter_of_one_tenant_does_not_slow_the_others,
    a_breaker_counts_outages_but_not_429s,
    the_wait_counts_toward_the_deadline_but_not_the_timeout,
    a_burst_is_not_rejected_because_the_first_rate_is_low,
    a_cancelled_waiter_leaves_its_turn_to_the_next,
    each_retry_and_each_hedged_call_waits_for_its_turn,
    retry_after_pauses_all_callers_once_none_is_served,
    #[ignore = "slow"]
    the_rate_recovers_after_a_time_of_only_429s,
    the_rate_recovers_in_minutes_after_a_third_of_all_calls_got_a_429,
    the_rate_does_not_grow_while_idle,
    a_reload_switches_the_stage_and_keeps_its_rate,
    each_key_has_its_own_rate_and_keeps_its_pause,
}
