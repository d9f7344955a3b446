//! A shop that serves a vendor's prices, and passes each order on to that vendor.

pub mod fake_vendor;
mod vendor;

use std::time::Duration;

use anyhow::Result;
use axum::extract::{DefaultBodyLimit, MatchedPath, Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use mtaio::cache::{CacheNode, DistributedCache, LayeredCache};
use mtaio::error::FlattenErr;
use mtaio::monitor::{Alert, Monitor, Registry, Rule, Signal};
use mtaio::{Network, ResourceScope};
use mtaio_http::ReceiveDeadline;
use mtaio_http::server::{DrainLayer, LimitLayer, MetricsLayer};
use mtaio_hyper::Server;
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{Job, JobExt, JobKind, Jobs};

use crate::vendor::Vendor;

/// The settings that differ between deployments.
pub struct Config {
    /// The address for clients.
    pub listen: String,
    /// The address for `/metrics` and `/admin`. Keep it on a private network.
    pub admin_listen: String,
    /// The password of `/admin`.
    pub admin_password: String,
    /// The vendor's base URL, such as `https://vendor.example/v1`.
    pub vendor_url: String,
}

/// Runs the shop until `signal` completes, and then shuts it down.
///
/// # Errors
///
/// If the shop can't start, or if the shutdown loses work.
pub async fn serve(
    rt: impl Network,
    config: Config,
    store: impl JobStore,
    node: impl CacheNode,
    signal: impl Future<Output = ()>,
) -> Result<()> {
    let registry = Registry::new();
    let vendor = Vendor::new(&rt, &config.vendor_url, &registry)?;
    let prices = price_cache(&rt, node, &registry)?;
    let jobs = Jobs::builder(&rt, store)
        .defaults(|queue| {
            queue.timeout(Duration::from_mins(1)).wait_out_outages(Duration::from_hours(24))
        })
        .register(ship)
        .build()?;
    jobs.watch(&registry)?;

    let shop = Shop { vendor: vendor.clone(), prices: prices.clone(), jobs: jobs.clone() };
    let routes = public_routes(&rt, shop, &registry)?;
    let admin_routes = admin_routes(&jobs, &config.admin_password, registry.clone())?;
    let server = Server::bind(&rt, &config.listen)?;
    let admin = Server::bind(&rt, &config.admin_listen)?;
    tracing::info!("listening on {} (admin: {})", server.local_addr(), admin.local_addr());

    let scope = ResourceScope::new(&rt);
    scope.add("monitor", start_monitor(&rt, &registry)?);
    scope.add("prices", prices);
    scope.add_task("admin", |stop| admin.serve(admin_routes, &stop));
    scope.add_task("workers", |stop| jobs.workers(16, vendor).until(&stop));
    scope.add_task("server", |stop| {
        let drain = DrainLayer::new(&rt, &stop, "/ready", Duration::from_secs(1));
        server.serve(routes.layer(drain.clone()), &drain.delayed_token())
    });
    scope.serve_until(signal, Duration::from_secs(9)).await;
    Ok(scope.close().await?)
}

/// The price of each item, in cents.
type Prices = LayeredCache<String, u64>;

fn price_cache(rt: &impl Network, node: impl CacheNode, registry: &Registry) -> Result<Prices> {
    let shared = DistributedCache::builder().node("cache-1", node).namespace("prices").build(rt)?;
    let prices = Prices::builder(&shared)
        .local_ttl(Duration::from_secs(10))
        .stale_on_error(Duration::from_hours(1))
        .absent_ttl(None) // Otherwise, made-up items could evict real prices.
        .build()?;

    let watched = prices.clone();
    registry.watch("prices", move || watched.clone())?;
    Ok(prices)
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Order {
    /// The client chooses it, such as a UUID, and sends it again if it retries.
    id: String,
    item: String,
    quantity: u32,
}

impl JobKind for Order {
    const NAME: &str = "order";
}

async fn ship(order: Job<Order>, vendor: Vendor) -> Result<()> {
    // The same in every attempt, but not for another order that reuses the id much later.
    let key = format!("{}-{}-{}", order.idempotency_key_with_kind(), order.item, order.quantity);
    vendor.ship(&key, &serde_json::to_string(&*order)?).await
}

#[derive(Clone)]
struct Shop {
    vendor: Vendor,
    prices: Prices,
    jobs: Jobs<Vendor>,
}

impl Shop {
    /// Returns `None` if the vendor doesn't sell the item.
    async fn price(&self, item: String) -> Result<Option<u64>> {
        if !is_name(&item) {
            return Ok(None);
        }
        Ok(self.prices.get_or_load(&item, || self.vendor.price(&item)).await.flatten_err()?)
    }
}

fn public_routes(rt: &impl Network, shop: Shop, registry: &Registry) -> Result<Router> {
    let metrics = MetricsLayer::new(rt, registry, |request| {
        request.extensions.get().map_or("", MatchedPath::as_str)
    })?;

    // A request passes the layers from the bottom up.
    Ok(Router::new()
        .route("/prices/{item}", get(get_price))
        .route("/orders", post(place_order))
        .layer(DefaultBodyLimit::max(4096)) // 413
        .layer(ReceiveDeadline::new(rt, Duration::from_secs(3))?.ignore_callers()) // 504
        .layer(LimitLayer::concurrency(rt, 256, |_| "all clients")?) // 429
        .layer(metrics)
        .with_state(shop))
}

/// A status and a body.
type Reply = (StatusCode, String);

async fn get_price(shop: State<Shop>, Path(item): Path<String>) -> Reply {
    match shop.price(item).await {
        Ok(Some(cents)) => (StatusCode::OK, cents.to_string()),
        Ok(None) => (StatusCode::NOT_FOUND, "unknown item".into()),
        Err(error) => unavailable(&error),
    }
}

async fn place_order(shop: State<Shop>, Json(order): Json<Order>) -> Reply {
    if !is_name(&order.id) || !(1..=100).contains(&order.quantity) {
        let expected = "expected an id of 1 to 64 letters, digits or dashes, and 1 to 100 items";
        return (StatusCode::UNPROCESSABLE_ENTITY, expected.into());
    }
    // If the vendor is down, accept the order anyway.
    if let Ok(None) = shop.price(order.item.clone()).await {
        return (StatusCode::UNPROCESSABLE_ENTITY, "unknown item".into());
    }

    match shop.jobs.push(&order).id(&order.id).await {
        Ok(receipt) if receipt.is_new => (StatusCode::ACCEPTED, "accepted".into()),
        Ok(_) => (StatusCode::CONFLICT, "an order with this id was already accepted".into()),
        Err(error) => unavailable(&error.into()),
    }
}

/// Whether `text` is short, and safe to put into a URL.
fn is_name(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-')
}

/// Doesn't send the error, because it can reveal internal names. The components log their own
/// failures at a limited rate, so a flood of requests can't flood the log.
fn unavailable(error: &anyhow::Error) -> Reply {
    tracing::debug!("a request failed: {error:#}");
    (StatusCode::SERVICE_UNAVAILABLE, "try again later".into())
}

fn admin_routes(jobs: &Jobs<Vendor>, password: &str, registry: Registry) -> Result<Router> {
    let metrics = async move || ([("content-type", Registry::CONTENT_TYPE)], registry.render());
    let page = jobs.admin().password(password).allow_actions().build()?;
    Ok(Router::new().route("/metrics", get(metrics)).nest_service("/admin", page))
}

fn start_monitor(rt: &impl Network, registry: &Registry) -> Result<Monitor> {
    let recent = |name| Signal::increase(name, Duration::from_mins(1));
    let lasting = |rule: Rule| rule.for_at_least(Duration::from_mins(5));
    let monitor = Monitor::builder(rt)
        .registry(registry)
        .without_system()
        .rule(lasting(Rule::above("orders_failing", recent("mtaio_jobs_failed_total"), 0.0)))
        .rule(lasting(Rule::above("store_failing", recent("mtaio_jobs_store_errors_total"), 0.0)))
        .rule(Rule::above("orders_refused", recent("mtaio_jobs_refused_total"), 0.0))
        .rule(Rule::above("orders_dead", Signal::value("mtaio_jobs_dead"), 0.0))
        .on_alert(async |alert: &Alert| tracing::error!("{alert}")); // Your pager.
    Ok(monitor.start()?)
}
