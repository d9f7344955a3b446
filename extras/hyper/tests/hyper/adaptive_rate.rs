//! A `ClientLayer` that learns a host's quota, over real sockets.

use axum::Router;
use axum::routing::get;
use http::{StatusCode, Version};
use mtaio::limit::{Rate, RateLimiter};
use mtaio::monitor::Registry;
use mtaio::policy::PolicySettings;
use mtaio::time::Deadline;
use mtaio_http::ClientLayer;
use mtaio_hyper::{Client, Server};
use mtaio_runtime::Network;

use crate::common::{Running, millis, on_tokio_and_smol, request, secs};

fn vendor(rt: &impl Network) -> Running {
    let router = Router::new()
        .route("/", get(async || "hello"))
        .route("/timeout", get(async || StatusCode::REQUEST_TIMEOUT))
        .route("/throttled", get(async || StatusCode::TOO_MANY_REQUESTS))
        .route("/later", get(async || (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "3600")])));
    Running::local(rt, Server::builder(), router)
}

async fn each_host_gets_a_rate_from_its_own_429s(rt: impl Network) -> anyhow::Result<()> {
    let [busy, idle] = [vendor(&rt), vendor(&rt)];
    let plain = PolicySettings { deadline: None, retry: None, timeout: None, ..Default::default() };
    let layer = ClientLayer::with_settings(&rt, &plain)?;
    let registry = Registry::new();
    layer.watch(&registry, "vendors")?;
    let client = layer.wrap(Client::new(&rt));
    let send = |server: &Running, path: &str| {
        client.send(request(Version::HTTP_11, &format!("http://{}{path}", server.address)))
    };
    let has_rate = |server: &Running| {
        let metrics = registry.render();
        let mut rates = metrics.lines().filter(|it| it.starts_with("mtaio_policy_adaptive_rate{"));
        rates.any(|line| line.contains(&format!("key=\"{}\"", server.address)))
    };

    layer.apply(&PolicySettings { adaptive_rate: true, ..plain })?;
    for _ in 0..2 {
        assert_eq!(send(&idle, "/timeout").await?.status(), 408);
        assert_eq!(send(&busy, "/throttled").await?.status(), 429);
    }
    assert!(has_rate(&busy) && !has_rate(&idle));

    // The rate starts at 5 per second, and each of these requests adds half a request to it.
    let start = rt.now();
    for _ in 0..5 {
        assert_eq!(send(&busy, "/").await?.status(), 200);
    }
    assert!(rt.now() - start >= millis(500));

    // Once the host serves nobody, its `Retry-After` pauses all requests to it for a minute.
    let mut sent = 0;
    let error = loop {
        match Deadline::after(&rt, secs(20)).run(&rt, send(&busy, "/later")).await? {
            Ok(_) => sent += 1,
            Err(error) => break error,
        }
    };
    assert!(error.policy().is_refused() && (3..=9).contains(&sent), "{sent}, then {error}");
    assert_eq!(send(&idle, "/").await?.status(), 200);
    Ok(())
}
on_tokio_and_smol!(each_host_gets_a_rate_from_its_own_429s);

async fn a_backlog_stays_near_a_hosts_quota(rt: impl Network) -> anyhow::Result<()> {
    let quota = RateLimiter::new(&rt, Rate::per_second(100)?, 50)?;
    let respond = move || {
        let is_served = quota.try_acquire().is_ok();
        std::future::ready(if is_served { StatusCode::OK } else { StatusCode::TOO_MANY_REQUESTS })
    };
    let server = Running::local(&rt, Server::builder(), Router::new().route("/", get(respond)));
    let plain = PolicySettings { deadline: None, retry: None, timeout: None, ..Default::default() };
    let settings = PolicySettings { adaptive_rate: true, ..plain };
    let client = ClientLayer::with_settings(&rt, &settings)?.wrap(Client::new(&rt));

    let url = format!("http://{}/", server.address);
    let mut served = 0;
    let mut throttled = 0;
    while served < 300 {
        match client.send(request(Version::HTTP_11, &url)).await?.status() {
            StatusCode::OK => served += 1,
            _ => throttled += 1,
        }
    }
    assert!(throttled < 150, "{throttled} requests were throttled");
    Ok(())
}
on_tokio_and_smol!(a_backlog_stays_near_a_hosts_quota);
