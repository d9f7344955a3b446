//! A client that waits holds no connection, in the simulator.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use crate::common::{Body, Server, get, ms, request, seconds};
use http::{Method, Request, Response};
use mtaio::limit::{ConcurrencyLimiter, OwnedPermit, Rate, RateLimiter};
use mtaio::policy::{CircuitBreaker, Policy, Retry};
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_http::ClientLayer;
use mtaio_http::client::Failure;
use mtaio_sim::Sim;
use tower_layer::Layer;
use tower_service::Service;

/// A response that holds a connection until it is dropped.
struct Connection(Arc<AtomicUsize>);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[test]
fn a_failed_response_holds_no_connection_during_the_pause() {
    Sim::run(0, |rt| async move {
        let open = Arc::new(AtomicUsize::new(0));
        let connections = Arc::clone(&open);
        let busy = tower::service_fn(move |_: Request<Body>| {
            connections.fetch_add(1, Ordering::Relaxed);
            let response = Response::builder().status(503).header("retry-after", "5");
            let response = response.body(Connection(Arc::clone(&connections))).unwrap();
            async { Ok::<_, io::Error>(response) }
        });
        let client = ClientLayer::new(&rt).unwrap().layer(busy);
        let call = rt.spawn(async move { client.send(get()).await });
        for _ in 0..2 {
            rt.sleep(seconds(4)).await;
            assert_eq!(open.load(Ordering::Relaxed), 0);
        }
        let last = call.await.unwrap().unwrap();
        assert_eq!((last.status().as_u16(), open.load(Ordering::Relaxed)), (503, 1));
    });
}

/// The response is gone by then, so the error names its status.
#[test]
fn a_breaker_that_opens_during_the_pause_ends_the_request() {
    Sim::run(0, |rt| async move {
        let breaker = CircuitBreaker::builder(&rt).open_for(ms(30_000)).build().unwrap();
        let shared = breaker.clone();
        let layer = ClientLayer::with_policy(&rt, move |rt, _| {
            let retry = Retry::constant(seconds(1)).only_retryable().build()?;
            Policy::builder(rt).retry(retry).breaker(&shared).build()
        });
        let client = layer.unwrap().layer(Server::new(&rt, &[503.into()]));
        let call = rt.spawn(async move { client.send(get()).await });
        rt.sleep(ms(500)).await;
        breaker.force_open();
        let error = call.await.unwrap().unwrap_err();
        assert!(mtaio::with_causes(&error).contains("status 503"), "{error:?}");
        assert!(error.policy().last_failure().is_some() && error.inner().is_none());
    });
}

/// A client with one connection, which a ready service takes.
struct Pool {
    connection: ConcurrencyLimiter,
    taken: Option<OwnedPermit>,
}

impl Clone for Pool {
    fn clone(&self) -> Self {
        Self { connection: self.connection.clone(), taken: None }
    }
}

impl Service<Request<Body>> for Pool {
    type Response = Response<Body>;
    type Error = io::Error;
    type Future = std::future::Ready<io::Result<Response<Body>>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.taken.is_none() {
            let taken = self.connection.try_acquire_owned();
            self.taken = Some(taken.map_err(|_| io::Error::other("no connection is free"))?);
        }
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _request: Request<Body>) -> Self::Future {
        assert!(self.taken.take().is_some(), "`call` without `poll_ready`");
        std::future::ready(Ok(Response::new(Body::default())))
    }
}

#[test]
fn a_request_that_waits_for_a_limiter_holds_no_connection() {
    Sim::run(0, |rt| async move {
        let layer = ClientLayer::with_policy(&rt, |rt, host| {
            let rate = RateLimiter::new(rt, Rate::per_second(1)?, 1)?;
            if host == Some("slow.test") {
                rate.try_acquire().unwrap();
            }
            Policy::builder(rt).rate_limit(&rate).build()
        });
        let connection = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let client = layer.unwrap().layer(Pool { connection, taken: None });
        let (slow, begun) = (client.clone(), rt.now());
        let slow =
            rt.spawn(async move { slow.send(request(Method::GET, "http://slow.test")).await });
        rt.sleep(ms(10)).await;
        client.send(request(Method::GET, "http://other.test")).await.unwrap();
        assert_eq!(rt.now() - begun, ms(10));
        slow.await.unwrap().unwrap();
        assert_eq!(rt.now() - begun, seconds(1));
    });
}

/// A limit inside of a breaker, and a deadline over both, as in the guide. The service is healthy, and gets more requests
/// than the limit admits in time.
#[test]
fn a_limit_inside_of_a_breaker_does_not_open_it() {
    Sim::run(0, |rt| async move {
        let breaker = CircuitBreaker::builder(&rt).open_for(ms(30_000)).build().unwrap();
        let shared = breaker.clone();
        let layer = ClientLayer::with_policy(&rt, move |rt, _| {
            let retry = Retry::exponential(ms(100)).only_retryable().build()?;
            let rate = RateLimiter::new(rt, Rate::per_second(1)?, 1)?;
            Policy::builder(rt)
                .deadline(ms(4_500))
                .retry(retry)
                .breaker_with(&shared, Failure::is_outage)
                .rate_limit(&rate)
                .timeout(seconds(1))
                .build()
        });
        let server = Server::new(&rt, &[]);
        let client = layer.unwrap().layer(server.clone());
        let calls: Vec<_> = (0..30)
            .map(|_| {
                let client = client.clone();
                rt.spawn(async move { client.send(get()).await })
            })
            .collect();
        let begun = rt.now();
        let mut good = 0;
        for call in calls {
            match call.await.unwrap() {
                Ok(response) => good += usize::from(response.status() == 200),
                // The service was not called.
                Err(error) => assert!(error.policy().last_failure().is_none(), "{error}"),
            }
        }
        assert!(rt.now() - begun <= ms(4_500), "{:?}", rt.now() - begun);
        assert_eq!((good, server.requests().len()), (5, 5));
        let stats = breaker.stats();
        assert_eq!((stats.failures, stats.opened), (0, 0));
    });
}
