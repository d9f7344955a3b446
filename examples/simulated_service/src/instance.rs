use std::time::Duration;

use anyhow::{Result, ensure};
use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use mtaio::Network;
use mtaio::cache::{DistributedCache, LayeredCache};
use mtaio::limit::Rate;
use mtaio::policy::Policy;
use mtaio_http::ReceiveDeadline;
use mtaio_http::server::RejectLayer;
use mtaio_hyper::Client;
use mtaio_redis::RedisNode;
use mtaio_redis::limit::{Fallback, SharedRateLimiter};
use tower::ServiceBuilder;

/// What an instance does when it can't remove stale seats from the shared cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailedRemoval {
    /// The planted bug: the change succeeds anyway, though a crash would lose the removal's replay.
    Ignored,
    /// The change fails, and its client retries it.
    Reported,
}

/// The time limit of a request.
const DEADLINE: Duration = Duration::from_millis(450);

/// The timeout for a Redis reply. It leaves a request time to ask the fleet instead.
const REDIS: Duration = Duration::from_millis(60);

/// Returns an instance of a service that knows how many seats each aircraft has. Its routes are
/// `GET` and `PUT /seats/{tailnum}`. All instances share a cache and a rate limit.
///
/// # Errors
///
/// If `redis_url` is invalid.
pub fn instance(
    rt: &impl Network,
    redis_url: &str,
    fleet_url: &str,
    removal: FailedRemoval,
) -> Result<Router> {
    let redis =
        RedisNode::builder(redis_url.parse()?).track("seats:").timeout(REDIS).connect(rt)?;

    let shared = DistributedCache::<String, u32>::builder()
        .node("redis", redis.clone())
        .namespace("seats")
        .default_ttl(Duration::from_hours(1))
        .build(rt)?;
    // Without `keep_near_while_unreachable`, since no instance may return stale seats.
    let cache =
        LayeredCache::builder(&shared).invalidations(redis.invalidations(10_000)?).build()?;
    let seats = Seats { cache, client: Client::new(rt), fleet_url: fleet_url.to_owned(), removal };

    let rate = SharedRateLimiter::builder(&redis, "requests", Rate::per_second(100)?, 20)
        .timeout(REDIS)
        .fallback(Fallback::Local(Rate::per_second(30)?))
        .build(rt)?;
    let layers = ServiceBuilder::new()
        .layer(ReceiveDeadline::new(rt, DEADLINE)?.ignore_callers())
        .layer(RejectLayer::new().limit_status(StatusCode::TOO_MANY_REQUESTS))
        .layer(Policy::builder(rt).rate_limit(&rate).build()?.named("requests")?.layer_once());
    let routes = get(read).put(change).layer(layers);
    Ok(Router::new().route("/seats/{tailnum}", routes).with_state(seats))
}

#[derive(Clone)]
struct Seats {
    cache: LayeredCache<String, u32>,
    client: Client,
    fleet_url: String,
    removal: FailedRemoval,
}

type Reply = Result<String, StatusCode>;

async fn read(seats: State<Seats>, Path(tailnum): Path<String>) -> Reply {
    let load = || seats.call_fleet(Method::GET, &tailnum, String::new());
    reply(seats.cache.get_or_load(&tailnum, load).await.or(Err(StatusCode::BAD_GATEWAY))?)
}

async fn change(seats: State<Seats>, Path(tailnum): Path<String>, body: String) -> Reply {
    body.parse::<u32>().or(Err(StatusCode::BAD_REQUEST))?;
    let changed =
        seats.call_fleet(Method::PUT, &tailnum, body).await.or(Err(StatusCode::BAD_GATEWAY))?;

    match seats.cache.remove(&tailnum).await {
        Err(_) if seats.removal == FailedRemoval::Reported => Err(StatusCode::SERVICE_UNAVAILABLE),
        _ => reply(changed),
    }
}

fn reply(seats: Option<u32>) -> Reply {
    seats.map(|seats| seats.to_string()).ok_or(StatusCode::NOT_FOUND)
}

impl Seats {
    /// Returns the seats of an aircraft, or `None` if the aircraft doesn't exist.
    async fn call_fleet(&self, method: Method, tailnum: &str, body: String) -> Result<Option<u32>> {
        // Anything else could reach other paths of the fleet.
        if !tailnum.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Ok(None);
        }

        let url = format!("{}/seats/{tailnum}", self.fleet_url);
        let request = Request::builder().method(method).uri(url).body(body)?;
        let response = self.client.send(request).await?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        ensure!(response.status().is_success(), "the fleet responded with {}", response.status());
        Ok(Some(str::from_utf8(&response.collect().await?.to_bytes())?.parse()?))
    }
}
