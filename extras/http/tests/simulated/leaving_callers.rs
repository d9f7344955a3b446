//! The server's layers recover from a handler that hangs, although clients disconnect.

use std::io;
use std::time::Duration;

use http::{Request, Response, StatusCode};
use mtaio::cache::MemoryNode;
use mtaio::time::timeout;
use mtaio_http::server::{IdempotencyLayer, LimitLayer};
use mtaio_sim::Sim;
use mtaio_test::callers::{Callers, Dependency};
use tower::{Layer, ServiceExt, service_fn};

use crate::common::{Body, get, ms};

const CLIENTS: Callers = Callers { every: ms(100), leave_after: ms(2_000), during: ms(20_000) };
const HANG: Duration = ms(10_000);

fn expect_ok<B>(response: io::Result<Response<B>>) -> Result<(), ()> {
    response.is_ok_and(|response| response.status() == StatusCode::OK).then_some(()).ok_or(())
}

#[test]
fn a_limit_per_client_recovers() {
    Sim::run(0, async |rt| {
        let database = Dependency::new(&rt, ms(150), Duration::ZERO..HANG);
        let handler = service_fn(move |_: Request<Body>| {
            let query = database.call();
            async move { query.await.map(|()| Response::new(Body::default())) }
        });
        let server = LimitLayer::concurrency(&rt, 4, |_| "ada").unwrap().layer(handler);

        let visits =
            CLIENTS.run(&rt, async |_| expect_ok(server.clone().oneshot(get()).await)).await;
        assert_eq!(visits.arrived(..HANG).served, 0);
        visits.assert_served(HANG + CLIENTS.leave_after..);
    });
}

#[test]
fn an_idempotency_key_is_blocked_until_its_handler_times_out() {
    for limit in [ms(3_000), ms(15_000)] {
        Sim::run(0, async |rt| {
            let database = Dependency::new(&rt, ms(150), Duration::ZERO..ms(1_000));
            let clock = rt.clone();
            let handler = service_fn(move |_: Request<Body>| {
                let clock = clock.clone();
                let query = database.call();
                async move {
                    timeout(&clock, limit, query).await.map_err(io::Error::other)??;
                    io::Result::Ok(Response::new(Body::default()))
                }
            });
            let node = MemoryNode::new(&rt, 1 << 20).unwrap();
            let server =
                IdempotencyLayer::new(&rt, node, |_| Some("ada".to_owned())).layer(handler);

            let pay = async |_| {
                let request =
                    Request::post("/").header("idempotency-key", "1").body(Body::default());
                expect_ok(server.clone().oneshot(request.unwrap()).await)
            };
            let visits = CLIENTS.run(&rt, pay).await;
            assert_eq!(visits.arrived(..limit - CLIENTS.leave_after).served, 0);
            visits.assert_served(limit + ms(500)..);
        });
    }
}
