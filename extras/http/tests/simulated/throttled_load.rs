//! How a steady load fares after its upstreams have responded with 429.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures::future::{join, join_all};
use http::{Request, Response};
use mtaio::policy::Endpoints;
use mtaio::time::Deadline;
use mtaio::{Runtime, RuntimeExt};
use mtaio_http::ClientLayer;
use mtaio_http::client::BaseUrl;
use mtaio_sim::{Explore, Sim};
use tower::service_fn;

use crate::common::{Body, ms};

fn get(path: &str) -> Request<Body> {
    Request::get(path).body(Body::default()).unwrap()
}

fn throttled(seconds: u64) -> http::Result<Response<Body>> {
    Response::builder().status(429).header("retry-after", seconds).body(Body::default())
}

#[test]
fn one_throttled_request_leaves_the_load_spread() {
    Sim::explore(Explore::new().seeds(0..5), |rt| async move {
        let urls = ["a", "b", "c", "d"].map(|name| format!("http://{name}.test"));
        let hosts = Endpoints::least_busy(urls.map(|url| url.parse::<BaseUrl>().unwrap()));
        let hosts = hosts.build(&rt).unwrap();
        let http = service_fn({
            let rt = rt.clone();
            move |request: Request<Body>| {
                let rt = rt.clone();
                async move {
                    if request.uri().path() == "/ada" {
                        return throttled(60);
                    }
                    rt.sleep(ms(100)).await;
                    Ok(Response::new(Body::default()))
                }
            }
        });
        let client = ClientLayer::new(&rt).unwrap().upstream_endpoints(&hosts).wrap(http);

        let visit = async |number: u32| {
            rt.sleep(ms(10) * number).await;
            let path = if number == 50 { "/ada" } else { "/bob" };
            client.send(get(path)).await.unwrap();
        };
        join_all((0..3_000).map(visit)).await;

        let attempts = Vec::from_iter(hosts.stats().endpoints.iter().map(|host| host.attempts));
        assert!(attempts.iter().all(|count| *count < 1_200), "{attempts:?}");
    });
}

/// Sends 20 requests a second to two hosts that share a quota of 50 in 10 s. Returns how many succeed.
async fn served_under_a_shared_quota(rt: &Sim, requests: u32) -> usize {
    let start = rt.now();
    let used: Arc<[AtomicU32; 16]> = Arc::default();
    let clock = rt.clone();
    let http = service_fn(move |_: Request<Body>| {
        let second = (clock.now() - start).as_secs();
        std::future::ready(match used[second as usize / 10].fetch_add(1, Ordering::Relaxed) {
            ..50 => Ok(Response::new(Body::default())),
            _ => throttled(10 - second % 10),
        })
    });
    let layer = ClientLayer::new(rt).unwrap().upstreams(["http://a.test", "http://b.test"]);
    let client = layer.unwrap().wrap(http);

    let visit = async |number: u32| {
        rt.sleep(ms(50) * number).await;
        client.send(get("/")).await.is_ok_and(|response| response.status() == 200)
    };
    join_all((0..requests).map(visit)).await.into_iter().filter(|is_served| *is_served).count()
}

#[test]
fn requests_wait_for_a_quota_that_all_hosts_share() {
    Sim::explore(Explore::new().seeds(0..5), |rt| async move {
        assert_eq!(served_under_a_shared_quota(&rt, 100).await, 100);

        // In a longer overload, some requests use up their attempts.
        let served = served_under_a_shared_quota(&rt, 200).await;
        assert!(served >= 130, "{served} of 200");
    });
}

/// Ada sends one request at a time, and Bob is too rare to show in each second that the hosts serve him.
#[test]
fn one_tenants_retries_do_not_lock_out_a_quiet_tenant() {
    Sim::explore(Explore::new().seeds(0..5), |rt| async move {
        let http = service_fn(|request: Request<Body>| {
            std::future::ready(match request.uri().path() {
                "/ada" => throttled(2),
                _ => Ok(Response::new(Body::default())),
            })
        });
        let layer = ClientLayer::new(&rt).unwrap().upstreams(["http://a.test", "http://b.test"]);
        let client = layer.unwrap().wrap(http);
        let end = rt.now() + ms(3_100) * 100;

        let ada = async {
            while rt.now() < end {
                let _throttled = client.send(get("/ada")).await;
                rt.sleep(ms(10)).await;
            }
        };
        let bob = async |number: u32| {
            rt.sleep(ms(3_100) * number).await;
            let response = Deadline::after(&rt, ms(200)).run(&rt, client.send(get("/bob"))).await;
            matches!(response, Ok(Ok(_)))
        };
        let ((), outcomes) = join(ada, join_all((0..100).map(bob))).await;

        let served = outcomes.into_iter().filter(|is_served| *is_served).count();
        assert!(served >= 95, "{served} of 100");
    });
}
