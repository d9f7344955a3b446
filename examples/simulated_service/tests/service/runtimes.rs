//! The same code gives the same results on tokio, on smol and in the simulator.

use http::Request;
use http_body_util::BodyExt;
use mtaio::{Accept, CancellationToken, Network, RuntimeExt};
use mtaio_hyper::{Client, Server};
use mtaio_sim::net::Net;
use mtaio_sim::redis::{Redis, Reply};
use simulated_service::{FailedRemoval, Fleet, instance};

/// Starts the fleet, Redis and an instance on free ports of `ip`, and calls the instance.
async fn serves_requests(rt: impl Network, ip: std::net::IpAddr) {
    let (any_port, stop) = ((ip, 0).into(), CancellationToken::new());
    let (redis, listener) = (Redis::new(&rt), rt.bind(any_port).unwrap());
    let redis_url = format!("redis://{}", listener.local_addr().unwrap());
    let (server, spawner) = (redis.clone(), rt.clone());
    let _redis = rt.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let server = server.clone();
            spawner.spawn(async move { server.serve(stream).await }).detach();
        }
    });
    let start = |router: axum::Router| {
        let server = Server::bind(&rt, any_port).unwrap();
        (format!("http://{}", server.local_addr()), rt.spawn(server.serve(router, &stop)))
    };
    let (fleet_url, _fleet) = start(Fleet::new().router());
    let router = instance(&rt, &redis_url, &fleet_url, FailedRemoval::Reported).unwrap();
    let (url, _instance) = start(router);

    let client = Client::new(&rt);
    for (method, path, body, expected) in [
        ("GET", "/seats/N10156", "", (200, "55")),
        ("PUT", "/seats/N10156", "60", (200, "60")),
        ("GET", "/seats/N10156", "", (200, "60")),
        ("GET", "/seats/N0", "", (404, "")),
    ] {
        let response = loop {
            let request = Request::builder().method(method).uri(format!("{url}{path}"));
            // On a busy machine, the service may miss its deadlines.
            match client.send(request.body(body.to_owned()).unwrap()).await.unwrap() {
                response if response.status().is_server_error() => {}
                response => break response,
            }
        };
        let status = response.status().as_u16();
        let body = response.collect().await.unwrap().to_bytes();
        assert_eq!((status, &*String::from_utf8_lossy(&body)), expected, "{method} {path}");
    }
    assert_ne!(redis.call(&[b"DBSIZE"]), Reply::Integer(0));
}

#[test]
fn in_the_simulator() {
    mtaio_sim::Sim::run(1, |rt| async move {
        let net = Net::new(&rt);
        let host = net.host("host");
        serves_requests(host.clone(), host.ip()).await;
    });
}

#[test]
fn on_smol() {
    mtaio_smol::block_on(async |rt| serves_requests(rt, [127, 0, 0, 1].into()).await).unwrap();
}

#[test]
fn on_tokio() {
    mtaio_tokio::block_on(async |rt| serves_requests(rt, [127, 0, 0, 1].into()).await).unwrap();
}
