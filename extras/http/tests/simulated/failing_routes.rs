//! When one route's 5xx responses open the breaker of its host.

use std::time::Duration;

use http::{Request, Response};
use mtaio::RuntimeExt;
use mtaio_http::ClientLayer;
use mtaio_sim::{Explore, Sim};
use tower::service_fn;

use crate::common::{Body, ms};

/// Requests each path in turn, and returns the positions of those that the breaker has rejected.
/// `/broken` responds with 500 after `delay`.
async fn rejected(rt: &Sim, delay: Duration, paths: &[&str]) -> Vec<usize> {
    let clock = rt.clone();
    let client = ClientLayer::new(rt).unwrap().wrap(service_fn(move |request: Request<Body>| {
        let (status, delay) = if request.uri() == "/broken" { (500, delay) } else { (200, ms(1)) };
        let delay = clock.sleep(delay);
        async move {
            delay.await;
            Response::builder().status(status).body(Body::default())
        }
    }));

    let mut rejected = Vec::new();
    for (position, path) in paths.iter().enumerate() {
        if client.send(Request::post(*path).body(Body::default()).unwrap()).await.is_err() {
            rejected.push(position);
        }
        rt.sleep(ms(50)).await;
    }
    rejected
}

#[test]
fn a_route_that_fails_promptly_does_not_lock_out_the_others() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let paths = ["/", "/broken", "/broken", "/broken"].repeat(50);
        assert_eq!(rejected(&rt, ms(5), &paths).await, [0_usize; 0]);
    });
}

#[test]
fn slow_failures_open_the_breaker_of_a_host_that_serves_others() {
    Sim::run(0, |rt| async move {
        let paths = ["/", "/broken", "/broken"].repeat(50);
        assert!(!rejected(&rt, ms(250), &paths).await.is_empty());
    });
}

#[test]
fn a_host_that_has_served_nobody_for_a_second_is_cut_off_until_it_recovers() {
    Sim::run(0, |rt| async move {
        let paths = [["/"; 100], ["/broken"; 100], ["/"; 100], ["/"; 100]].concat();
        let rejected = rejected(&rt, ms(5), &paths).await;

        assert!((165..175).contains(&rejected[0]), "{rejected:?}");
        assert!(rejected.iter().all(|&position| position < 300), "{rejected:?}");
    });
}
