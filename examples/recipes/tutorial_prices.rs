// The service of "Getting started" after its last step: a cache with stale values, in front of a
// policy, and a graceful shutdown.
//
// Keep the subscriber in `main`. Without it, nothing logs the failure of a reload.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::extract::{Path, State};
use axum::{Router, http::StatusCode, routing::get};
use mtaio::callback::Callback;
use mtaio::error::{FlattenErr, is_rejected, is_timed_out};
use mtaio::policy::{LogErrors, Policy, PolicySettings, UnlessPermanent};
use mtaio::{GiveUp, ResourceScope, Runtime, TtlCache};
use reqwest::Client;

const SECOND: Duration = Duration::from_secs(1);

struct Prices {
    cache: TtlCache<String, Option<u32>>,
    policy: Policy<anyhow::Error>,
}

impl Prices {
    fn new(rt: &impl Runtime) -> anyhow::Result<Self> {
        let cache = TtlCache::<String, Option<u32>>::builder(10_000)
            .name("prices")
            .default_ttl(10 * SECOND)
            // A `None` removes the item's price, and isn't stored itself.
            .ttl_of(|_item, price| price.is_none().then_some(Duration::ZERO))
            .stale_on_error(Duration::from_hours(2)) // Serves an expired price if its reload fails.
            .soft_timeout(SECOND / 2) // Also serves it if the reload takes longer than this.
            .error_ttl(15 * SECOND) // Keeps one broken item from opening the breaker for all.
            .build(rt)?;

        let policy = Policy::standard(rt, LogErrors(UnlessPermanent)).named("supplier")?;
        policy.apply(&PolicySettings { timeout: Some(SECOND), ..Default::default() })?;
        Ok(Self { cache, policy })
    }

    async fn get<F>(&self, item: &str, fetch: F) -> anyhow::Result<Option<u32>>
    where
        F: Callback<String, Output = anyhow::Result<Option<u32>>, Future: Send> + Send + 'static,
    {
        let fetch = self.policy.wrap(fetch);
        let owned = item.to_owned(); // The load can outlive this request.
        Ok(self.cache.get_or_refresh(item, move || fetch(owned)).await.flatten_err()?)
    }
}

static HTTP: LazyLock<Client> = LazyLock::new(Client::new);

/// Returns `None` if the supplier doesn't sell the item.
async fn fetch_price(item: String) -> anyhow::Result<Option<u32>> {
    let response = HTTP.get(format!("http://127.0.0.1:8081/{item}")).send().await?;
    if matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::GONE) {
        return Ok(None);
    }
    anyhow::ensure!(response.status() != StatusCode::BAD_REQUEST, GiveUp::new("400 Bad Request"));
    Ok(Some(response.error_for_status()?.text().await?.trim().parse()?))
}

async fn handle(
    State(prices): State<Arc<Prices>>,
    Path(item): Path<String>,
) -> Result<String, StatusCode> {
    // The name becomes part of a URL.
    if item.len() > 64 || !item.chars().all(|c| c.is_ascii_alphanumeric()) {
        return Err(StatusCode::NOT_FOUND);
    }
    match prices.get(&item, fetch_price).await {
        Ok(Some(price)) => Ok(price.to_string()),
        Ok(None) => Err(StatusCode::NOT_FOUND),
        Err(error) => {
            eprintln!("{item}: {error:#}"); // Don't send it: it can reveal the supplier's URL.
            Err(status(&error))
        }
    }
}

fn status(error: &anyhow::Error) -> StatusCode {
    match error.as_ref() {
        error if is_timed_out(error) => StatusCode::GATEWAY_TIMEOUT,
        error if is_rejected(error) => StatusCode::SERVICE_UNAVAILABLE, // The breaker is open.
        _ => StatusCode::BAD_GATEWAY,
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init();
    LazyLock::force(&HTTP); // Builds the client now, rather than in the first request.
    let rt = mtaio_tokio::Tokio::current()?;
    let prices = Arc::new(Prices::new(&rt)?);
    let app = Router::new().route("/prices/{item}", get(handle)).with_state(prices);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;

    let scope = ResourceScope::new(&rt);
    let server = axum::serve(listener, app);
    scope.add_task("server", |stop| server.with_graceful_shutdown(stop.cancelled()));
    scope.serve_until(mtaio_tokio::shutdown_signal()?, 8 * SECOND).await;
    Ok(scope.close().await?)
}
