//! A correct program for each component. It fails only if the server does.

use std::convert::Infallible;
use std::future::ready;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use mtaio::cache::{Codec, DistributedCache, Json, LayeredCache};
use mtaio::error::FlattenErr;
use mtaio::lease::{Lease, Once};
use mtaio::limit::Rate;
use mtaio::pipeline::pipeline;
use mtaio::queue::Overflow;
use mtaio::{CancellationToken, DynRuntime, RuntimeExt};
use mtaio_http::server::IdempotencyLayer;
use mtaio_jobs::{Job, JobQueue, Overlap};
use mtaio_redis::RedisNode;
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_redis::stream::{Consumer, Entry, Publisher};
use mtaio_test::ms;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tower::{Layer, ServiceExt, service_fn};

use super::Client;
use crate::common::hosts::PATIENCE;

pub(super) const KEY: &str = "secret-key";
pub(super) const VALUE: &str = "secret-value";

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) item: String,
}

impl Order {
    pub(super) fn new() -> Self {
        Self { item: VALUE.to_owned() }
    }
}

/// A value that caches and queues can store.
pub(super) trait Value:
    Clone + Serialize + DeserializeOwned + Send + Sync + 'static
{
}

impl<T: Clone + Serialize + DeserializeOwned + Send + Sync + 'static> Value for T {}

/// Adds a job for the workers, and an entry for the consumer.
pub(super) async fn add_backlog(rt: &DynRuntime, node: &RedisNode) -> Result<()> {
    queue::<Order>(rt, node, "mails")?.push(&Order::new()).await?;
    Publisher::new(node, "orders", Overflow::Error(100))?.publish([("item", VALUE)]).await?;
    Ok(())
}

pub(super) async fn distributed_cache(client: &Client) -> Result<()> {
    let cache = cache(client, Json)?;
    cache.get(&KEY.to_owned()).await?;
    cache.insert(&KEY.to_owned(), &Order::new()).await?;
    Ok(())
}

pub(super) async fn layered_cache(client: &Client) -> Result<()> {
    load(&cache(client, Json)?, Order::new()).await
}

pub(super) async fn idempotency(client: &Client) -> Result<()> {
    post(&layer(client, &client.node), VALUE.into(), VALUE.into()).await
}

pub(super) async fn lease(client: &Client) -> Result<()> {
    let lease = Lease::builder(&client.node, "leader").timeout(PATIENCE).build(&client.rt)?;
    Ok(lease.run(async |_fence| ()).await?)
}

pub(super) async fn once(client: &Client) -> Result<()> {
    claim(client, KEY).await
}

pub(super) async fn rate_limiter(client: &Client) -> Result<()> {
    let limiter = SharedRateLimiter::builder(&client.node, "calls", Rate::per_second(10)?, 10);
    Ok(limiter.timeout(PATIENCE).build(&client.rt)?.for_key(KEY)?.acquire().await?)
}

pub(super) async fn concurrency_limiter(client: &Client) -> Result<()> {
    let limiter = SharedConcurrencyLimiter::builder(&client.node, "calls", 10);
    drop(limiter.ttl(2 * PATIENCE).timeout(PATIENCE).build(&client.rt)?.acquire().await?);
    Ok(())
}

pub(super) async fn push(client: &Client) -> Result<()> {
    queue::<Order>(&client.rt, &client.node, "mails")?.push(&Order::new()).await?;
    Ok(())
}

pub(super) async fn workers(client: &Client) -> Result<()> {
    work::<Order>(client, &client.node, "mails").await
}

/// Never returns, unless the workers fail.
pub(super) async fn idle_workers(client: &Client) -> Result<()> {
    let queue = queue::<Order>(&client.rt, &client.node, "mails")?;
    queue.run(1, async |_: Job<Order>| anyhow::Ok(())).await.into_result()?;
    Ok(())
}

pub(super) async fn schedule(client: &Client) -> Result<()> {
    push_every_second(client, Order::new()).await
}

pub(super) async fn publisher(client: &Client) -> Result<()> {
    Publisher::new(&client.node, "orders", Overflow::Error(100))?
        .publish([("item", VALUE)])
        .await?;
    Ok(())
}

pub(super) async fn consumer(client: &Client) -> Result<()> {
    consume(client, &client.node, "orders", "item").await
}

/// A cache with the default namespace and schema.
pub(super) fn cache<V: Value>(
    client: &Client,
    codec: impl Codec<V>,
) -> Result<DistributedCache<String, V>> {
    let cache = DistributedCache::<String, V>::builder().namespace("mtaio").codec(codec);
    Ok(cache.node("redis", client.node.clone()).node_timeout(PATIENCE).build(&client.rt)?)
}

/// Reads through a near cache, from an origin that has `value`.
pub(super) async fn load<V: Value>(shared: &DistributedCache<String, V>, value: V) -> Result<()> {
    let cache = LayeredCache::builder(shared).local_ttl(ms(60_000)).build()?;
    cache.get_or_load(&KEY.to_owned(), async || anyhow::Ok(Some(value))).await.flatten_err()?;
    Ok(())
}

pub(super) fn layer(client: &Client, node: &RedisNode) -> IdempotencyLayer {
    IdempotencyLayer::new(&client.rt, node.clone(), |_| Some("secret-user".to_owned()))
}

/// Sends a request to a handler that returns `response`. An error holds the layer's response.
pub(super) async fn post(layer: &IdempotencyLayer, request: Bytes, response: Bytes) -> Result<()> {
    let handler = service_fn(move |_: Request<Full<Bytes>>| {
        let response = Response::new(Full::new(response.clone()));
        async { Ok::<_, Infallible>(response) }
    });
    let request = Request::post("/orders").header("idempotency-key", KEY).body(request.into())?;

    let (head, body) = layer.layer(handler).oneshot(request).await?.into_parts();
    let body = body.collect().await?.to_bytes();
    ensure!(head.status.is_success(), "{}", String::from_utf8_lossy(&body));
    Ok(())
}

pub(super) async fn claim(client: &Client, id: &str) -> Result<()> {
    let once = Once::builder(&client.node, "reports").timeout(PATIENCE).build(&client.rt)?;
    once.claim(id).await?.map(drop).context("it has been claimed")
}

pub(super) fn queue<T: Value>(
    rt: &DynRuntime,
    node: &RedisNode,
    name: &str,
) -> Result<JobQueue<T>> {
    Ok(JobQueue::builder(name).codec(Json).build(rt, RedisJobs::new(node))?)
}

/// Runs a worker until the queue's one job has succeeded.
pub(super) async fn work<T: Value>(client: &Client, node: &RedisNode, name: &str) -> Result<()> {
    let queue = queue::<T>(&client.rt, node, name)?;
    let run = queue.run(1, async |_: Job<T>| anyhow::Ok(())).until_empty();
    ensure!(run.await.into_result()?.succeeded == 1, "the job has not succeeded");
    Ok(())
}

/// Runs a schedule until it has pushed a job.
pub(super) async fn push_every_second(client: &Client, job: Order) -> Result<()> {
    let queue = queue::<Order>(&client.rt, &client.node, "reports")?;
    let _schedule = queue
        .schedule("* * * * * *", "often", move |_| job.clone())
        .overlap(Overlap::Queue)
        .start()?;

    // Returning this call's error would hide a silent schedule.
    while !queue.counts().await.is_ok_and(|counts| counts.jobs() > 0) {
        client.rt.sleep(ms(250)).await;
    }
    Ok(())
}

/// Runs a consumer until it has read `field` from an entry.
pub(super) async fn consume(
    client: &Client,
    node: &RedisNode,
    stream: &str,
    field: &'static str,
) -> Result<()> {
    let consumer = Consumer::builder(node, stream, "billing").build(&client.rt)?;
    let stop = CancellationToken::new();
    let done = stop.clone();
    let read = move |entry: Entry| ready(entry.text(field).map(|_| done.cancel()));
    let billing = pipeline::<anyhow::Error>().then(read).skip(|_| true).build()?;

    let report =
        billing.serve(&client.rt, &consumer).until(&stop).await.into_result().flatten_err()?;
    ensure!(report.finished == 1, "the entry was not finished");
    Ok(())
}
