//! The components that overlapping requests can share on Cloudflare Workers.

use std::future::pending;
use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{Attempt, Policy, Retry};
use mtaio::{ConfigError, TtlCache};
use mtaio_runtime::RuntimeExt;
use mtaio_web::Web;
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::{JsFuture, future_to_promise};

const TIMEOUT: Duration = Duration::from_millis(50);

static SHARED: LazyLock<Result<Shared, ConfigError>> = LazyLock::new(Shared::new);

struct Shared {
    cache: TtlCache<u32, u32>,
    policy: Policy<io::Error>,
    slots: ConcurrencyLimiter,
    quota: RateLimiter,
}

impl Shared {
    fn new() -> Result<Self, ConfigError> {
        let retry = Retry::builder().max_attempts(3).any_error().build()?;
        Ok(Self {
            cache: TtlCache::new(&Web, 10)?,
            policy: Policy::builder(&Web).retry(retry).timeout(TIMEOUT).build()?,
            slots: ConcurrencyLimiter::new(&Web, 2)?.max_waiting(0),
            quota: RateLimiter::new(&Web, Rate::per_day(1)?, 3)?,
        })
    }
}

#[wasm_bindgen]
extern "C" {
    /// Resolves once this many requests have reached the worker.
    #[wasm_bindgen(js_name = untilRequests)]
    async fn until_requests(count: u32);
}

/// Gets `key` from the cache. A load returns `value` once `requests` have arrived, or fails if it is 0.
#[wasm_bindgen]
pub async fn shared_load(key: u32, value: u32, requests: u32) -> Result<Option<u32>, JsError> {
    let load = async || {
        until_requests(requests).await;
        if value == 0 { Err("the origin is down") } else { Ok(value) }
    };
    Ok(SHARED.as_ref()?.cache.get_or_load(&key, load).await.ok())
}

/// Makes a call that times out, then fails, then succeeds. Returns the number of attempts.
#[wasm_bindgen]
pub async fn shared_retry() -> Result<u32, JsError> {
    let call = async |attempt: Attempt| match attempt.number() {
        1 => pending().await,
        2 => Err(io::ErrorKind::ConnectionReset.into()),
        number => Ok(number),
    };
    Ok(SHARED.as_ref()?.policy.run(call).await?)
}

/// Holds a permit until `requests` have arrived. Returns whether it got one.
#[wasm_bindgen]
pub async fn shared_slot(requests: u32) -> Result<bool, JsError> {
    let permit = SHARED.as_ref()?.slots.acquire().await;
    until_requests(requests).await;
    Ok(permit.is_ok())
}

/// Returns whether the quota admits a request.
#[wasm_bindgen]
pub fn shared_quota() -> Result<bool, JsError> {
    Ok(SHARED.as_ref()?.quota.try_acquire().is_ok())
}

/// Like [`shared_load`], and then sleeps for `millis`. Without the promise, a caller that waited
/// would sleep in the request that loaded the value, and never wake up.
#[wasm_bindgen]
pub async fn shared_load_then_sleep(
    key: u32,
    value: u32,
    requests: u32,
    millis: u32,
) -> Result<JsValue, JsValue> {
    let load = async move { Ok(shared_load(key, value, requests).await?.into()) };
    let value = JsFuture::from(future_to_promise(load)).await?;
    Web.sleep(Duration::from_millis(millis.into())).await;
    Ok(value)
}
