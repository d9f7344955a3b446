//! A rate limit per key, which needs no policy.

use std::future::poll_fn;
use std::hash::Hash;
use std::task::{Context, Poll};

use tower_layer::Layer;
use tower_service::Service;

use super::layer::take_ready;
use crate::limit::KeyedRateLimiter;
use crate::macros::debug_shows;
use crate::policy::error::PolicyError;
use crate::policy::handle::BoxRun;

/// Limits the request rate per key, such as a tenant. The `key` function extracts the key from each request, and the
/// request waits until `limiter` admits that key.
#[doc(alias = "rate limit per client")]
pub fn rate_limit_by_key<K, F, Request>(
    limiter: &KeyedRateLimiter<K>,
    key: F,
) -> KeyedRateLayer<K, F>
where
    F: Fn(&Request) -> K,
{
    KeyedRateLayer { limiter: limiter.clone(), key }
}

/// The layer that [`rate_limit_by_key`] returns.
#[derive(Clone)]
pub struct KeyedRateLayer<K, F> {
    limiter: KeyedRateLimiter<K>,
    key: F,
}

/// A service with a per-key rate limit, created by a [`KeyedRateLayer`].
#[derive(Clone)]
pub struct KeyedRateService<I, K, F> {
    inner: I,
    layer: KeyedRateLayer<K, F>,
}

impl<I, K: Clone, F: Clone> Layer<I> for KeyedRateLayer<K, F> {
    type Service = KeyedRateService<I, K, F>;

    fn layer(&self, inner: I) -> Self::Service {
        KeyedRateService { inner, layer: self.clone() }
    }
}

impl<I, K, F, Request> Service<Request> for KeyedRateService<I, K, F>
where
    I: Service<Request, Error: Send, Future: Send> + Clone + Send + 'static,
    K: Hash + Eq + Clone + Send + Sync + 'static,
    F: Fn(&Request) -> K,
    Request: Send + 'static,
{
    type Response = I::Response;
    type Error = PolicyError<I::Error>;
    type Future = BoxRun<I::Response, PolicyError<I::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx).map_err(PolicyError::Failed)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let mut service = take_ready(&mut self.inner);
        let limiter = self.layer.limiter.clone();
        let key = (self.layer.key)(&request);
        Box::pin(async move {
            if limiter.try_acquire(&key).is_err() {
                // Release the ready service while we wait, since other callers may need its slot.
                service = service.clone();
                limiter.acquire(&key).await?;
                poll_fn(|cx| service.poll_ready(cx)).await.map_err(PolicyError::Failed)?;
            }
            service.call(request).await.map_err(PolicyError::Failed)
        })
    }
}

debug_shows! {
    [K, F] KeyedRateLayer[K, F] { limiter: limiter }
    [I: std::fmt::Debug, K, F] KeyedRateService[I, K, F] { inner: inner, layer: layer }
}
