//! One axum application that uses Redis and calls a second service, on all three runtimes.

use std::assert_matches;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use futures_util::future::join_all;
use http::{StatusCode, Version};
use http_body_util::BodyExt;
use mtaio::cache::DistributedCache;
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_http::{ClientLayer, ClientService};
use mtaio_hyper::{Client, Server};
use mtaio_redis::RedisNode;
use mtaio_runtime::{Accept, DynNetwork, Network};
use mtaio_sim::net::{Host, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_sim::{Explore, Sim};
use mtaio_test::process::this_binary;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::common::*;

const PROTOCOLS: [&str; 3] = ["http1", "http2", "grpc"];

/// The second service, with HTTP and gRPC on one port.
fn stock() -> Router {
    let (_, health) = tonic_health::server::health_reporter();
    Router::new()
        .route("/", get(async || "1"))
        .route_service("/grpc.health.v1.Health/{method}", health)
}

#[derive(Clone)]
struct Shop {
    rt: DynNetwork,
    stock_url: String,
    http: ClientService<Client>,
    grpc: HealthClient<Client>,
    orders: DistributedCache<String, u32>,
}

/// The application. `/{protocol}/{order}` asks the stock service, stores the reply in Redis and reads it back.
fn shop(rt: &impl Network, stock_url: &str, redis_url: &str) -> anyhow::Result<Router> {
    let redis = RedisNode::builder(redis_url.parse()?).connect(rt)?;
    let client = Client::new(rt);
    let shop = Shop {
        rt: DynNetwork::new(rt),
        stock_url: stock_url.to_owned(),
        http: ClientLayer::new(rt)?.wrap(client.clone()),
        grpc: HealthClient::with_origin(client, stock_url.parse()?),
        orders: DistributedCache::builder().node("redis", redis).namespace("orders").build(rt)?,
    };
    let handler = async |State(shop): State<Shop>, Path((protocol, id)): Path<(String, String)>| {
        let result = order(shop, protocol, id).await;
        result.map_err(|error| (StatusCode::BAD_GATEWAY, error.to_string()))
    };
    Ok(Router::new().route("/{protocol}/{order}", get(handler)).with_state(shop))
}

async fn order(mut shop: Shop, protocol: String, id: String) -> anyhow::Result<String> {
    let count = if protocol == "grpc" {
        let check = shop.grpc.check(HealthCheckRequest::default());
        timeout(&shop.rt, secs(2), check).await??.into_inner().status.try_into()?
    } else {
        let version = if protocol == "http2" { Version::HTTP_2 } else { Version::HTTP_11 };
        let response = shop.http.send(request(version, &shop.stock_url)).await?;
        str::from_utf8(&response.collect().await?.to_bytes())?.parse()?
    };
    shop.orders.insert(&id, &count).await?;
    let stored = shop.orders.get(&id).await?;
    Ok(format!("{id}: {}", stored.ok_or_else(|| anyhow::anyhow!("Redis lost the order"))?))
}

/// Repeats an order until it succeeds, for at most `limit`.
async fn order_within(
    rt: &impl Runtime,
    client: &Client,
    limit: Duration,
    url: &str,
    protocol: &str,
    id: usize,
) -> anyhow::Result<()> {
    let version = if protocol == "http1" { Version::HTTP_11 } else { Version::HTTP_2 };
    let (url, end) = (format!("{url}/{protocol}/{id}"), rt.now() + limit);
    loop {
        match timeout(rt, secs(3), fetch(client, version, &url)).await {
            Ok(Ok(body)) => {
                assert_eq!(body, format!("{id}: 1"));
                return Ok(());
            }
            failure => anyhow::ensure!(rt.now() < end, "{url}: {failure:?}"),
        }
        rt.sleep(millis(500)).await;
    }
}

async fn the_application_runs(rt: impl Network) -> anyhow::Result<()> {
    let (redis, listener) = (Redis::new(&rt), rt.bind(([127, 0, 0, 1], 0).into())?);
    let redis_url = format!("redis://{}", listener.local_addr()?);
    let (server, spawner) = (redis.clone(), rt.clone());
    let _redis = rt.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let server = server.clone();
            spawner.spawn(async move { server.serve(stream).await }).detach();
        }
    });
    let stock = Running::local(&rt, Server::builder(), stock());
    let router = shop(&rt, &format!("http://{}", stock.address), &redis_url)?;
    let shop = Running::local(&rt, Server::builder(), router);
    let (client, url) = (Client::new(&rt), format!("http://{}", shop.address));
    for (id, protocol) in PROTOCOLS.into_iter().enumerate() {
        order_within(&rt, &client, secs(300), &url, protocol, id).await?;
    }
    assert_matches!(redis.call(&[b"DBSIZE"]), Reply::Integer(3..));
    Ok(())
}
on_tokio_and_smol!(the_application_runs);

fn start(host: &Host, router: Router) -> Running {
    Running::start(host, Server::bind(host, "0.0.0.0:80").unwrap(), router)
}

fn start_shop(host: &Host) -> Running {
    start(host, shop(host, "http://stock", "redis://redis").unwrap())
}

/// Customers order while connections reset and hang, the network splits and hosts crash. Afterwards, every
/// customer's orders succeed again.
async fn recovers_from_faults(rt: Sim, protocol: &'static str) -> anyhow::Result<()> {
    let net = Net::new(&rt);
    net.set_all_links(LINK.partial_io(0.05).resets(0.1).half_open(0.05).hanging_connects(0.05));
    Redis::new(&rt).listen(&net.host("redis"), 6379)?;
    let mut servers = vec![start(&net.host("stock"), stock()), start_shop(&net.host("shop"))];
    let host = net.host("customer");
    let client = Client::new(&host);
    let customers = (0..3).map(async |customer| {
        for id in 0..4 {
            order_within(&host, &client, secs(600), "http://shop", protocol, customer * 10 + id)
                .await?;
            host.sleep(secs(1)).await;
        }
        anyhow::Ok(())
    });
    let faults = async {
        for _ in 0..3 {
            rt.sleep(millis(rt.entropy() % 1_500)).await;
            match rt.entropy() % 4 {
                0 => servers.push(start(&net.host("stock").restart(), stock())),
                1 => servers.push(start_shop(&net.host("shop").restart())),
                other => {
                    net.partition(["shop"], [if other == 2 { "stock" } else { "redis" }]);
                    rt.sleep(secs(4)).await;
                    net.heal();
                }
            }
        }
        net.set_all_links(LINK);
    };
    let (customers, ()) = futures_util::future::join(join_all(customers), faults).await;
    customers.into_iter().collect::<anyhow::Result<()>>()?;
    order_within(&host, &client, secs(90), "http://shop", protocol, 99).await
}

/// Returns a line with the trace of one seed.
#[expect(clippy::disallowed_methods, reason = "detects a stalled machine")]
fn trace(protocol: &'static str, seed: u64) -> String {
    let start = std::time::Instant::now();
    let explore = Explore::new().allow_leaks();
    let (report, result) = explore.run_reported(seed, |rt| recovers_from_faults(rt, protocol));
    let result = result.unwrap_or_else(|failure| panic!("{protocol}: {failure}"));
    result.unwrap_or_else(|error| panic!("{protocol}, seed {seed}: {error:?}"));
    // h2 forgets a reset stream after five seconds of real time, so a run that took longer may differ.
    if start.elapsed() >= secs(5) {
        return "trace stalled".to_owned();
    }
    format!("trace {protocol} {seed} {} {}", report.polls(), report.trace_hash())
}

/// `MTAIO_SIM_SEEDS=40` runs 200 seeds per protocol.
#[test]
fn every_seed_recovers_with_the_same_trace_in_two_processes() {
    const CHILD: &str = "MTAIO_PRINT_TRACES";
    let of_protocol = |protocol| seeds(5).map(move |seed| trace(protocol, seed));
    let ours: Vec<_> = PROTOCOLS.into_iter().flat_map(of_protocol).collect();
    if std::env::var_os(CHILD).is_some() {
        return println!("\n{}", ours.join("\n"));
    }
    let name = "application::every_seed_recovers_with_the_same_trace_in_two_processes";
    let mut child = this_binary();
    let output = child.args(["--exact", name, "--nocapture"]).env(CHILD, "1").output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    let theirs: Vec<_> = output.lines().filter(|line| line.starts_with("trace ")).collect();
    assert_eq!(ours.len(), theirs.len(), "{output}");
    let pairs = ours.iter().zip(theirs);
    let pairs: Vec<_> = pairs
        .filter(|(ours, theirs)| ![ours.as_str(), theirs].contains(&"trace stalled"))
        .collect();
    println!("compared {} of {} traces", pairs.len(), ours.len());
    for (ours, theirs) in pairs {
        assert_eq!(ours, theirs);
    }
}
