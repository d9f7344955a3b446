//! Policies as tower layers.

use std::assert_matches;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use mtaio::limit::{ConcurrencyLimiter, KeyedRateLimiter, OwnedPermit, Rate};
use mtaio::policy::{
    Always, BreakerState, Builder, CircuitBreaker, Hedge, Limit, Policy, PolicyError,
    PolicySettings, Retry, tower,
};
use mtaio::settings::ServiceSettings;
use mtaio::time::Deadline;
use mtaio::{DynRuntime, Runtime, RuntimeExt};
use mtaio_test::{LONG, eventually, lets_others_run, ms, on_every_runtime};
use tower_layer::Layer;
use tower_service::Service;

use crate::policy::Count;

/// A service that panics if it is called without being ready, which each clone tracks separately. The
/// request determines how long a call takes and how many calls fail.
#[derive(Debug)]
struct Strict {
    rt: DynRuntime,
    is_ready: bool,
    asked: bool,
    calls: Count,
    ready: Count,
}

#[derive(Clone, Debug)]
struct Request {
    value: u32,
    failures: u32,
    millis: u64,
}

/// A request that is not `Clone`.
#[derive(Debug)]
struct Stream(Request);

impl Strict {
    fn new<R: Runtime>(rt: &R) -> Self {
        let (calls, ready) = (Count::default(), Count::default());
        Self { rt: DynRuntime::new(rt), is_ready: false, asked: false, calls, ready }
    }
}

impl Clone for Strict {
    fn clone(&self) -> Self {
        let (calls, ready) = (self.calls.clone(), self.ready.clone());
        Self { rt: self.rt.clone(), is_ready: false, asked: false, calls, ready }
    }
}

type Answer = Pin<Box<dyn Future<Output = Result<u32, String>> + Send>>;

impl Service<Request> for Strict {
    type Response = u32;
    type Error = String;
    type Future = Answer;

    /// Ready at the second poll.
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), String>> {
        if !std::mem::replace(&mut self.asked, true) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if !std::mem::replace(&mut self.is_ready, true) {
            self.ready.up();
        }
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Answer {
        assert!(std::mem::take(&mut self.is_ready), "`call` without `poll_ready`");
        self.asked = false;
        let (rt, call) = (self.rt.clone(), self.calls.up());
        Box::pin(async move {
            rt.sleep(ms(request.millis)).await;
            assert_eq!(Deadline::current().is_some(), request.value == 77);
            if call <= request.failures { Err(format!("call {call}")) } else { Ok(request.value) }
        })
    }
}

impl Service<Stream> for Strict {
    type Response = u32;
    type Error = String;
    type Future = Answer;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), String>> {
        Service::<Request>::poll_ready(self, cx)
    }

    fn call(&mut self, Stream(request): Stream) -> Answer {
        Service::<Request>::call(self, request)
    }
}

async fn ask<S: Service<Q>, Q>(service: &mut S, request: Q) -> Result<S::Response, S::Error> {
    poll_fn(|cx| service.poll_ready(cx)).await?;
    service.call(request).await
}

fn layer(builder: Builder<String>) -> tower::PolicyLayer<String> {
    builder.build().unwrap().layer()
}

fn request(value: u32) -> Request {
    Request { value, failures: 0, millis: 0 }
}

async fn each_attempt_waits_for_the_service_to_be_ready<R: Runtime>(rt: R) {
    let retry = Retry::constant(ms(1)).max_attempts(3).any_error().build().unwrap();
    let policy = Policy::builder(&rt).retry(retry).timeout(LONG).build().unwrap();
    let inner = Strict::new(&rt);
    let (calls, ready) = (inner.calls.clone(), inner.ready.clone());
    let mut service = policy.layer().layer(inner);
    let flaky = Request { failures: 2, ..request(1) };
    assert_eq!(ask(&mut service, flaky).await, Ok(1));
    assert_eq!((calls.get(), ready.get()), (3, 3), "each call should follow a `poll_ready`");
    assert_eq!(ask(&mut service.clone(), request(2)).await, Ok(2));

    let failing = Request { failures: 99, ..request(3) };
    let error = ask(&mut service, failing).await.unwrap_err();
    assert_eq!((error.attempts(), error.failed()), (3, Some(&"call 7".to_owned())));
}

async fn a_request_without_clone_works_without_retries<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    let permits = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let policy = Policy::builder(&rt)
        .breaker(&breaker)
        .concurrency_limit(&permits)
        .timeout(LONG)
        .build()
        .unwrap();
    let mut service = policy.layer_once().layer(Strict::new(&rt));
    assert_eq!(ask(&mut service, Stream(request(1))).await, Ok(1));
    assert_eq!((breaker.stats().calls, permits.stats().in_use), (1, 0));
}

async fn layer_once_neither_retries_nor_hedges<R: Runtime>(rt: R) {
    let retry = Retry::constant(ms(1)).any_error().build().unwrap();
    let policy = Policy::builder(&rt).retry(retry).hedge(Hedge::after(ms(1)).unwrap());
    let inner = Strict::new(&rt);
    let calls = inner.calls.clone();
    let mut service = policy.build().unwrap().layer_once().layer(inner);

    let slow_failure = Stream(Request { failures: 1, millis: 10, ..request(1) });
    let call = rt.spawn(async move { ask(&mut service, slow_failure).await });
    assert_eq!(call.await.unwrap(), Err(PolicyError::Failed("call 1".to_owned())));
    assert_eq!(calls.get(), 1);
}

async fn layer_once_keeps_the_request_while_it_waits_for_a_limiter<R: Runtime>(rt: R) {
    let permits = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let policy = Policy::builder(&rt).concurrency_limit(&permits).build().unwrap();
    let mut service = policy.layer_once().layer(Strict::new(&rt));
    let held = permits.try_acquire().unwrap();

    let call = rt.spawn(async move { ask(&mut service, Stream(request(1))).await });
    eventually(&rt, "the request waits", || permits.stats().waiting == 1).await;
    drop(held);
    assert_eq!(call.await.unwrap(), Ok(1));
}

async fn the_response_future_can_be_spawned<R: Runtime>(rt: R) {
    let permits = ConcurrencyLimiter::new(&rt, 2).unwrap();
    let policy = Policy::builder(&rt).concurrency_limit(&permits).build().unwrap();
    let mut service = policy.layer().layer(Strict::new(&rt));
    let mut tasks = Vec::new();
    for value in 0..6 {
        poll_fn(|cx| Service::<Request>::poll_ready(&mut service, cx)).await.unwrap();
        tasks.push(rt.spawn(service.call(Request { millis: 1, ..request(value) })));
    }
    drop(service);
    for (value, task) in (0..).zip(tasks) {
        assert_eq!(task.await.unwrap(), Ok(value));
    }
    assert_eq!(permits.stats().in_use, 0);
}

async fn each_stage_works_in_a_layer<R: Runtime>(rt: R) {
    let slow = Request { millis: 60_000, ..request(1) };
    let mut service = layer(Policy::builder(&rt).timeout(ms(5))).layer(Strict::new(&rt));
    let late = ask(&mut service, slow.clone()).await.unwrap_err();
    assert_eq!(late.elapsed().map(|elapsed| elapsed.limit()), Some(ms(5)));

    let mut service = layer(Policy::builder(&rt).deadline(LONG)).layer(Strict::new(&rt));
    assert_eq!(ask(&mut service, request(77)).await, Ok(77));

    let retry = Retry::constant(ms(1)).any_error().build().unwrap();
    let mut service = layer(Policy::builder(&rt).retry(retry)).layer(Strict::new(&rt));
    assert_eq!(ask(&mut service, Request { failures: 1, ..request(2) }).await, Ok(2));

    let breaker =
        CircuitBreaker::builder(&rt).window(1).min_calls(1).open_for(LONG).build().unwrap();
    let inner = Strict::new(&rt);
    let calls = inner.calls.clone();
    let mut service = layer(Policy::builder(&rt).breaker(&breaker)).layer(inner);
    assert!(ask(&mut service, Request { failures: 1, ..request(3) }).await.is_err());
    assert_eq!(breaker.state(), BreakerState::Open);
    let refused = ask(&mut service, request(3)).await;
    assert_matches!(refused, Err(PolicyError::Open(_)));
    assert_eq!(calls.get(), 1);

    let permits = ConcurrencyLimiter::new(&rt, 4).unwrap();
    let limit = layer(Policy::builder(&rt).limit(Limit::new(&permits).weight(4)));
    assert_eq!(ask(&mut limit.layer(Strict::new(&rt)), request(4)).await, Ok(4));

    let inner = Strict::new(&rt);
    let calls = inner.calls.clone();
    let mut service = layer(Policy::builder(&rt).hedge(Hedge::after(ms(2)).unwrap())).layer(inner);
    assert_eq!(ask(&mut service, Request { millis: 30, ..request(6) }).await, Ok(6));
    assert_eq!(calls.get(), 2);
}

async fn a_loop_over_a_single_stage_yields<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    breaker.force_open();
    let mut service = layer(Policy::builder(&rt).breaker(&breaker)).layer(Strict::new(&rt));
    // The inner service is not called, so it need not be ready.
    let calls = async { while service.call(request(1)).await.is_err() {} };
    lets_others_run(&rt, calls).await;
}

async fn each_key_of_a_request_has_its_own_rate<R: Runtime>(rt: R) {
    let rates = KeyedRateLimiter::<u32>::new(&rt, Rate::per_second(20).unwrap(), 1).unwrap();
    let layer = tower::rate_limit_by_key(&rates, |request: &Request| request.value);
    assert!(format!("{layer:?}").starts_with("KeyedRateLayer"));
    let mut service = layer.layer(Strict::new(&rt));
    let start = rt.now();
    for value in [1, 2, 1] {
        assert_eq!(ask(&mut service, request(value)).await, Ok(value));
    }
    assert!(rt.now() - start >= ms(47), "the second request for a key should wait");
}

/// Neither a timeout, an error nor a hedge sends it again.
async fn a_request_that_is_not_idempotent_is_sent_once<R: Runtime>(rt: R) {
    let is_idempotent = |request: &Request| request.value == 1;
    let retry = Retry::constant(ms(1)).max_attempts(3).any_error().build().unwrap();
    let retry = Policy::builder(&rt).retry(retry).timeout(ms(5)).build().unwrap();
    let retry = retry.layer().idempotent_if(is_idempotent);
    for (value, sent) in [(1, 3), (2, 1)] {
        let hangs = Request { millis: 60_000, ..request(value) };
        let inner = Strict::new(&rt);
        let calls = inner.calls.clone();
        let late = ask(&mut retry.layer(inner), hangs).await.unwrap_err();
        assert!(late.elapsed().is_some(), "{late}");
        assert_eq!(calls.get(), sent, "request {value}");
    }
    let inner = Strict::new(&rt);
    let calls = inner.calls.clone();
    let fails = Request { failures: 1, ..request(2) };
    let error = ask(&mut retry.clone().layer(inner), fails).await.unwrap_err();
    assert_eq!((error, calls.get()), (PolicyError::Failed("call 1".to_owned()), 1));

    let hedge = layer(Policy::builder(&rt).hedge(Hedge::after(ms(2)).unwrap()))
        .idempotent_if(is_idempotent);
    for (value, sent) in [(1, 2), (2, 1)] {
        let inner = Strict::new(&rt);
        let calls = inner.calls.clone();
        let slow = Request { millis: 30, ..request(value) };
        assert_eq!(ask(&mut hedge.layer(inner), slow).await, Ok(value));
        assert_eq!(calls.get(), sent, "request {value}");
    }
}

/// A pool with one slot, which a ready service takes.
struct Pool {
    place: ConcurrencyLimiter,
    taken: Option<OwnedPermit>,
}

impl Clone for Pool {
    fn clone(&self) -> Self {
        Self { place: self.place.clone(), taken: None }
    }
}

impl Service<Request> for Pool {
    type Response = u32;
    type Error = String;
    type Future = Answer;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), String>> {
        if self.taken.is_none() {
            self.taken = Some(self.place.try_acquire_owned().map_err(|error| error.to_string())?);
        }
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Answer {
        let place = self.taken.take().unwrap();
        Box::pin(async move {
            drop(place);
            Ok(request.value)
        })
    }
}

/// Otherwise a request to a slow route would keep those to all other routes from the pool.
async fn a_request_that_waits_for_a_limiter_holds_no_ready_service<R: Runtime>(rt: R) {
    // One for each request, since they may end at the same time.
    let place = || ConcurrencyLimiter::new(&rt, 1).unwrap();
    let pools = [place(), place(), place()].map(|place| Pool { place, taken: None });
    let permits = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let once = Policy::builder(&rt).concurrency_limit(&permits).build().unwrap().layer_once();
    let retry = Retry::constant(ms(1)).any_error().build().unwrap();
    let again =
        Policy::builder(&rt).retry(retry).concurrency_limit(&permits).build().unwrap().layer();
    let rates = KeyedRateLimiter::<u32>::new(&rt, Rate::per_second(2).unwrap(), 1).unwrap();
    let keyed = tower::rate_limit_by_key(&rates, |request: &Request| request.value);

    rates.try_acquire(&1).unwrap();
    let held = permits.try_acquire().unwrap();
    let (mut once, mut again) = (once.layer(pools[0].clone()), again.layer(pools[1].clone()));
    let mut keyed = keyed.layer(pools[2].clone());
    let waiting = [
        rt.spawn(async move { ask(&mut once, request(1)).await }),
        rt.spawn(async move { ask(&mut again, request(1)).await }),
        rt.spawn(async move { ask(&mut keyed, request(1)).await }),
    ];
    for value in 2..9 {
        rt.sleep(ms(1)).await;
        for pool in &pools {
            assert_eq!(ask(&mut pool.clone(), request(value)).await, Ok(value));
        }
    }
    drop(held);
    for call in waiting {
        assert_eq!(call.await.unwrap(), Ok(1));
    }
}

async fn a_file_of_settings_changes_a_layer<R: Runtime>(rt: R) {
    let policy = Policy::builder(&rt).settings(&PolicySettings::default(), Always).unwrap();
    let layer = policy.build().unwrap().layer();
    let mut file = ServiceSettings::default();
    let once = PolicySettings { retry: None, ..PolicySettings::default() };
    file.policies.insert("users".to_owned(), once);
    file.apply(&[("users", &layer)]).unwrap();
    // The value by which `Strict` expects a deadline, which the default settings have.
    let fails = Request { failures: 1, ..request(77) };
    let failed = ask(&mut layer.layer(Strict::new(&rt)), fails).await;
    assert_eq!(failed, Err(PolicyError::Failed("call 1".to_owned())));
}

on_every_runtime!(
    seeds = 10;
    a_loop_over_a_single_stage_yields,
    a_file_of_settings_changes_a_layer,
    each_key_of_a_request_has_its_own_rate,
    each_attempt_waits_for_the_service_to_be_ready,
    a_request_without_clone_works_without_retries,
    layer_once_neither_retries_nor_hedges,
    layer_once_keeps_the_request_while_it_waits_for_a_limiter,
    the_response_future_can_be_spawned,
);

mtaio_test::in_virtual_time!(
    seeds = 10;
    each_stage_works_in_a_layer,
    a_request_that_waits_for_a_limiter_holds_no_ready_service,
    a_request_that_is_not_idempotent_is_sent_once,
);
