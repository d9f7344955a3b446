//! Programs with a mistake of their own, on a server that is fine.

use std::fs;
use std::time::Duration;

use anyhow::Result;
use mtaio::cache::{Codec, Json, LayeredCache, Plain, Postcard};
use mtaio::limit::Rate;
use mtaio::queue::Overflow;
use mtaio::settings::{Reload, SettingsFile};
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_redis::stream::Publisher;
use mtaio_test::TempDir;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Settings, json};

use super::components::{
    KEY, Order, VALUE, Value, cache, claim, consume, layer, load, post, push_every_second, queue,
    work,
};
use super::{Client, SMALL_SIZE};

/// More than the default limit of caches, jobs and idempotency records.
const LARGE_SIZE: usize = (1 << 20) + 1;

/// [`Order`] in the next release.
#[derive(Clone, Serialize, Deserialize)]
struct NewOrder {
    item: String,
    count: u32,
}

/// The component through which a program reads a shared cache.
#[derive(Clone, Copy)]
pub(super) enum Tier {
    Distributed,
    Layered,
}

fn text(size: usize) -> String {
    VALUE.repeat(size.div_ceil(VALUE.len()))
}

/// Stores an [`Order`] as JSON, and reads it with a cache for another type or codec.
async fn misread<V: Value>(
    client: &Client,
    tier: Tier,
    codec: impl Codec<V>,
    new: V,
) -> Result<()> {
    cache(client, Json)?.insert(&KEY.to_owned(), &Order::new()).await?;

    let reader = cache(client, codec)?;
    match tier {
        Tier::Distributed => Ok(reader.get(&KEY.to_owned()).await.map(drop)?),
        Tier::Layered => load(&reader, new).await,
    }
}

pub(super) async fn cache_with_a_new_field(client: &Client, tier: Tier) -> Result<()> {
    misread(client, tier, Json, NewOrder { item: VALUE.to_owned(), count: 1 }).await
}

pub(super) async fn cache_with_a_new_codec(client: &Client, tier: Tier) -> Result<()> {
    misread(client, tier, Postcard, Order::new()).await
}

/// Two unrelated caches keep the default namespace, and have a key in common.
pub(super) async fn caches_in_one_namespace(client: &Client, tier: Tier) -> Result<()> {
    misread(client, tier, Plain, 7_u64).await
}

/// Two services have the same user, who sends both the same key.
pub(super) async fn layers_on_one_node(client: &Client) -> Result<()> {
    post(&layer(client, &client.node), "an order".into(), VALUE.into()).await?;
    post(&layer(client, &client.node), "a refund".into(), VALUE.into()).await
}

pub(super) async fn workers_with_a_new_field(client: &Client) -> Result<()> {
    work::<NewOrder>(client, &client.node, "mails").await
}

pub(super) async fn consumer_with_a_new_field(client: &Client) -> Result<()> {
    consume(client, &client.node, "orders", "count").await
}

pub(super) async fn large_cache_value(client: &Client, tier: Tier) -> Result<()> {
    let cache = cache(client, Plain)?;
    match tier {
        Tier::Distributed => Ok(cache.insert(&KEY.to_owned(), &text(LARGE_SIZE)).await?),
        Tier::Layered => load(&cache, text(LARGE_SIZE)).await,
    }
}

pub(super) async fn large_request(client: &Client) -> Result<()> {
    post(&layer(client, &client.node), text(LARGE_SIZE).into(), VALUE.into()).await
}

pub(super) async fn large_response(client: &Client) -> Result<()> {
    post(&layer(client, &client.node), VALUE.into(), text(LARGE_SIZE).into()).await
}

pub(super) async fn large_claim_id(client: &Client) -> Result<()> {
    claim(client, &text(1_000)).await
}

pub(super) async fn large_push(client: &Client) -> Result<()> {
    let job = Order { item: text(SMALL_SIZE * 20) };
    queue::<Order>(&client.rt, &client.node, "mails")?.push(&job).await?;
    Ok(())
}

pub(super) async fn large_scheduled_job(client: &Client) -> Result<()> {
    push_every_second(client, Order { item: text(SMALL_SIZE * 20) }).await
}

pub(super) async fn large_entry(client: &Client) -> Result<()> {
    Publisher::new(&client.node, "orders", Overflow::Error(100))?
        .publish([("item", text(LARGE_SIZE))])
        .await?;
    Ok(())
}

pub(super) async fn response_for_a_small_node(client: &Client) -> Result<()> {
    post(&layer(client, &client.small_node), VALUE.into(), text(SMALL_SIZE * 2).into()).await
}

pub(super) async fn push_to_a_small_node(client: &Client) -> Result<()> {
    let job = Order { item: text(SMALL_SIZE * 2) };
    queue::<Order>(&client.rt, &client.small_node, "mails")?.push(&job).await?;
    Ok(())
}

pub(super) async fn workers_on_a_small_node(client: &Client) -> Result<()> {
    let job = Order { item: text(SMALL_SIZE * 2) };
    queue::<Order>(&client.rt, &client.node, "videos")?.push(&job).await?;
    work::<Order>(client, &client.small_node, "videos").await
}

pub(super) async fn consumer_on_a_small_node(client: &Client) -> Result<()> {
    Publisher::new(&client.node, "videos", Overflow::Error(100))?
        .publish([("item", text(SMALL_SIZE * 2))])
        .await?;
    consume(client, &client.small_node, "videos", "item").await
}

/// Opens a settings file, and reloads it after its entry for `component` has become `new`.
fn reload(component: &dyn Reload, section: &str, new: &Settings) -> Result<()> {
    let folder = TempDir::new();
    let path = folder.join("settings.json");
    fs::write(&path, "{}")?;
    let file = SettingsFile::open(&path, |text| serde_json::from_str(text))?;

    fs::write(&path, json!({ section: { "shop": new } }).to_string())?;
    file.reload(&[("shop", component)])?;
    Ok(())
}

pub(super) async fn reload_a_cache_ttl(client: &Client) -> Result<()> {
    let cache = LayeredCache::builder(&cache::<Order>(client, Json)?)
        .local_ttl(Duration::from_mins(1))
        .build()?;
    reload(&cache, "layered_caches", &json!({ "local_ttl": "5s" }))
}

pub(super) async fn reload_a_burst_below_the_batch(client: &Client) -> Result<()> {
    let limiter = SharedRateLimiter::builder(&client.node, "calls", Rate::per_second(10)?, 10);
    let limiter = limiter.batch(5).build(&client.rt)?;
    reload(&limiter, "rate_limits", &json!({ "rate": "10/s", "burst": 2 }))
}

pub(super) async fn reload_a_limit_of_zero(client: &Client) -> Result<()> {
    let limiter = SharedConcurrencyLimiter::builder(&client.node, "calls", 10).build(&client.rt)?;
    reload(&limiter, "concurrency_limits", &json!({ "limit": 0 }))
}
