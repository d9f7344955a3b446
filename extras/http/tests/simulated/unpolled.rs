//! A request that is no longer polled holds up no other request, in any tower layer.

use std::fmt::Debug;

use http::{Method, Request, Response};
use mtaio::Runtime;
use mtaio::cache::{FaultNode, MemoryNode, NodeFaults};
use mtaio::limit::{ConcurrencyLimiter, KeyedRateLimiter, Rate, RateLimiter};
use mtaio::policy::Policy;
use mtaio::policy::tower::rate_limit_by_key;
use mtaio_http::ClientLayer;
use mtaio_http::server::{IdempotencyLayer, LimitLayer};
use mtaio_sim::{Explore, Sim};
use mtaio_test::LONG;
use mtaio_test::unpolled::Sweep;
use tower::{Layer, Service, ServiceExt};

use crate::common::{Body, Server, get, ms, request};

async fn send<S, B>(service: &S, request: Request<Body>, statuses: &[u16]) -> Result<(), String>
where
    S: Service<Request<Body>, Response = Response<B>, Error: Debug> + Clone,
{
    let response = service.clone().oneshot(request).await.map_err(|error| format!("{error:?}"))?;
    let status = response.status();
    if statuses.contains(&status.as_u16()) { Ok(()) } else { Err(status.to_string()) }
}

#[test]
fn client_layers() {
    Sim::explore(Explore::new().seeds(0..3), async |rt| {
        let layer = || ClientLayer::new(&rt).unwrap();
        let server = || Server::new(&rt, &[503.into()]);
        let plain = async || layer().wrap(server());
        let upstreams =
            async || layer().upstreams(["http://a.test", "http://b.test"]).unwrap().wrap(server());

        Sweep::new(&rt, LONG)
            .with("ClientLayer", plain, async |it| send(it, get(), &[200]).await)
            .with("ClientLayer::upstreams", upstreams, async |it| {
                send(it, request(Method::GET, "/"), &[200]).await
            })
            .run()
            .await;
    });
}

#[test]
fn server_layers() {
    Sim::explore(Explore::new().seeds(0..3), async |rt| {
        let server = || Server::new(&rt, &[]);
        let rate = Rate::per_second(100).unwrap();
        let policy = async || {
            let policy = Policy::builder(&rt)
                .concurrency_limit(&ConcurrencyLimiter::new(&rt, 4).unwrap())
                .rate_limit(&RateLimiter::new(&rt, rate, 1).unwrap());
            policy.build().unwrap().layer_once().layer(server())
        };
        let by_key = async || {
            let limiter = KeyedRateLimiter::<u32>::new(&rt, rate, 1).unwrap();
            rate_limit_by_key(&limiter, |_: &Request<Body>| 1).layer(server())
        };
        let limit = async || LimitLayer::concurrency(&rt, 4, |_| ()).unwrap().layer(server());

        let idempotency = async || {
            let faults = NodeFaults::new().latency(ms(1), ms(1));
            let node = FaultNode::new(&rt, MemoryNode::new(&rt, 1 << 20).unwrap(), faults).unwrap();
            IdempotencyLayer::new(&rt, node, |_| Some("ada".to_owned())).layer(server())
        };
        let post = |key: u64| {
            Request::post("/").header("idempotency-key", key).body(Body::default()).unwrap()
        };

        Sweep::new(&rt, LONG)
            .with("PolicyLayer", policy, async |it| send(it, get(), &[200]).await)
            .with("rate_limit_by_key", by_key, async |it| send(it, get(), &[200]).await)
            .with("LimitLayer", limit, async |it| send(it, get(), &[200]).await)
            .with("IdempotencyLayer, one key", idempotency, async |it| {
                send(it, post(1), &[200, 409]).await
            })
            .with("IdempotencyLayer, other keys", idempotency, async |it| {
                send(it, post(rt.entropy()), &[200]).await
            })
            .run()
            .await;
    });
}
