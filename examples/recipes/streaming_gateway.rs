// An axum route that relays LLM replies to your tenants as server-sent events. Each tenant has a
// daily quota of tokens, and a fair share of the open streams. It needs `axum`, `futures` and
// `mtaio-http`.
//
// - If a reply breaks, stalls, takes longer than 150 s or exceeds 1 MiB, the response fails without
//   the `done` event, and the metrics count an `error`. The last two don't count as failures of the
//   provider.
// - If a client disconnects, the gateway cancels the provider's call, and charges the prompt and
//   the tokens that have arrived.
// - If a client stops reading, the gateway buffers the reply, and releases the permits when the
//   provider has finished. The client keeps that buffer until it disconnects.
// - A tenant gets at most half of the streams. Its further calls wait, and get a 503 if they wait
//   too long.
// - If no provider sends a first chunk, the client gets a 5xx status, and pays nothing. A
//   provider's 400 becomes a 502. To pass it on, match on `error.last_failure()`.
//
// Behind nginx before 1.29.7, set `proxy_http_version 1.1`. Otherwise, the reply doesn't stream,
// and a broken reply ends cleanly. In any version, raise `proxy_read_timeout`, because the first
// chunk can take 90 s.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, State};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use axum::{Router, http::StatusCode, routing::post};
use futures::channel::mpsc::{self, UnboundedSender};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use mtaio::error::FlattenErr;
use mtaio::keyed::PerKey;
use mtaio::limit::{ConcurrencyLimiter, OwnedPermit, Reservation, Window, WindowLimiter};
use mtaio::monitor::Registry;
use mtaio::policy::{Endpoints, Policy, PolicyStream, Retry};
use mtaio::{DynRuntime, Retryable, Runtime, RuntimeExt, time::timeout};
use mtaio_http::server::{MetricsLayer, Rejection};

const MAX_STREAMS: u32 = 100;
const DAILY_TOKENS: u32 = 1_000_000;
// Only the provider can enforce this, so send it with each request. Don't cut off a reply by
// estimated tokens, because a wrong estimate would break a valid reply.
const MAX_REPLY_TOKENS: u32 = 2_000;
const MAX_REPLY_BYTES: usize = 1 << 20;
const MAX_REPLY_TIME: Duration = Duration::from_secs(150);

struct App {
    rt: DynRuntime,
    providers: Endpoints<String>,
    policy: Policy<anyhow::Error>,
    streams: ConcurrencyLimiter,
    shares: PerKey<String, ConcurrencyLimiter>, // Each tenant's share of the streams.
    turns: PerKey<String, ConcurrencyLimiter>,  // Each tenant's place in the queue for a stream.
    quotas: PerKey<String, WindowLimiter>,
}

fn router(rt: &impl Runtime, registry: &Registry, hosts: Vec<String>) -> anyhow::Result<Router> {
    let providers = Endpoints::in_order(hosts)
        .timeout(Duration::from_secs(10))
        .probe_streams_for(MAX_REPLY_TIME)
        .build(rt)?;
    let policy = Policy::builder(rt)
        .deadline(Duration::from_secs(30)) // Until the first chunk, for all attempts.
        .retry(Retry::builder().unless_permanent().build()?)
        .idle_timeout(Duration::from_secs(20))
        .build()?;

    let max_wait = Duration::from_secs(20);
    let limiter = move |rt: &_, limit| ConcurrencyLimiter::new(rt, limit)?.max_wait(max_wait);
    let day = Window::Fixed(Duration::from_hours(24));
    let rt = DynRuntime::new(rt);
    let metrics = MetricsLayer::new(&rt, registry, |_| "/chat")?.cover_bodies(registry)?;
    let app = App {
        providers,
        policy,
        streams: limiter(&rt, MAX_STREAMS)?,
        shares: PerKey::builder(&rt).build(move |rt, _| limiter(rt, MAX_STREAMS / 2))?,
        turns: PerKey::builder(&rt).build(move |rt, _| limiter(rt, 1))?,
        // The quotas are in memory, so each instance has its own, and a restart resets them. Beyond
        // 10,000 tenants a day, raise `max_keys`, or the further tenants share one quota.
        quotas: PerKey::builder(&rt)
            .build(move |rt, _| WindowLimiter::new(rt, day, DAILY_TOKENS))?,
        rt,
    };
    Ok(Router::new().route("/chat", post(handle).layer(metrics)).with_state(Arc::new(app)))
}

async fn handle(
    State(app): State<Arc<App>>,
    Extension(tenant): Extension<String>, // Set by your authentication.
    prompt: String,
) -> Result<impl IntoResponse, Response> {
    let used = tokens_in(&prompt);
    let quota = app.quotas.get(&tenant).map_err(|error| reject(StatusCode::FORBIDDEN, &error))?;
    // Even a waiting call reserves its tokens, so 500 concurrent calls reserve a tenant's whole
    // quota. The next call gets a `Retry-After` of many hours, although most tokens are refunded
    // within a minute.
    let quota = quota.try_reserve(used + MAX_REPLY_TOKENS);
    let quota = quota.map_err(|error| reject(StatusCode::TOO_MANY_REQUESTS, &error))?;
    let quota = quota.on_failure(0); // A call that is rejected or leaves the queue pays nothing.
    let permits = admit(&app, &tenant).await;
    let permits = permits.map_err(|error| reject(StatusCode::SERVICE_UNAVAILABLE, &error))?;

    // From here on, a client that disconnects pays for its prompt.
    let quota = quota.on_failure(used);
    let reply = app.providers.run_stream(&app.policy, async |host, _| chat(&host, &prompt).await);
    let reply = match reply.await {
        Ok(reply) => reply,
        Err(error) => {
            quota.settle(0);
            return Err(Rejection::from(&error).into_response());
        }
    };

    // A task reads the reply, so the permits don't depend on how fast the client reads.
    let (sender, chunks) = mpsc::unbounded();
    let rt = app.rt.clone();
    let task = app.rt.spawn_isolated(async move {
        let _permits = permits;
        timeout(&rt, MAX_REPLY_TIME, relay(reply, sender, quota, used)).await?
    });

    // The body fails if the task does. If the client disconnects, the task is dropped and stops.
    let end =
        stream::once(async { task.await?.map(|()| Event::default().event("done").data("[DONE]")) });
    // Server-sent events turn carriage returns into line feeds. To keep the text exact, use
    // `Event::json_data`.
    Ok(Sse::new(chunks.map(|text: String| Ok(Event::default().data(text))).chain(end)))
}

/// Waits for one of the tenant's streams, and then for one of the gateway's.
async fn admit(app: &App, tenant: &str) -> Result<[OwnedPermit; 2], mtaio::Error> {
    let share = app.shares.get(tenant)?.acquire_owned().await?;
    let _turn = app.turns.get(tenant)?.acquire_owned().await?;
    Ok([share, app.streams.acquire_owned().await?])
}

async fn relay(
    mut reply: PolicyStream<'static, String, anyhow::Error>,
    sender: UnboundedSender<String>,
    mut quota: Reservation,
    mut used: u32,
) -> anyhow::Result<()> {
    let mut bytes = 0;
    while let Some(text) = reply.try_next().await.flatten_err()? {
        bytes += "data: \n\n".len() + text.len();
        anyhow::ensure!(bytes <= MAX_REPLY_BYTES, "the reply exceeds {MAX_REPLY_BYTES} bytes");

        used += tokens_in(&text);
        quota = quota.on_failure(used); // Charged if the reply fails, or the task is dropped.
        sender.unbounded_send(text)?;
    }
    quota.settle(used);
    Ok(())
}

fn reject(status: StatusCode, error: &dyn Retryable) -> Response {
    let mut rejection = Rejection::new(status);
    rejection.retry_after = error.retry_after();
    rejection.into_response()
}

type Chunks = BoxStream<'static, anyhow::Result<String>>;

/// Your client. Build its errors with `provider_error`, from the guide's "Streamed responses".
async fn chat(_host: &str, _prompt: &str) -> anyhow::Result<Chunks> {
    Ok(stream::iter(["Hi ", "there"].map(|text| Ok(text.to_owned()))).boxed())
}

/// Your estimate of the tokens in a text.
fn tokens_in(text: &str) -> u32 {
    text.len().div_ceil(4) as u32
}
