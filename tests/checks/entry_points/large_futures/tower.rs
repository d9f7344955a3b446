//! The tower layers, around a service whose future is large.

use std::future::poll_fn;
use std::task::{Context, Poll};

use mtaio::limit::{ConcurrencyLimiter, KeyedRateLimiter, Rate};
use mtaio::policy::{Policy, PolicySettings, UnlessPermanent, tower};
use mtaio_test::on_a_small_stack;
use mtaio_test::stack::{Tokio, large};
use tower_layer::Layer;
use tower_service::Service;

use super::MINUTE;
use super::policies::full_policy;

/// Like `tower::service_fn`.
#[derive(Clone)]
struct ServiceFn<F>(F);

impl<F: Fn() -> C, C: Future<Output = anyhow::Result<u32>>> Service<()> for ServiceFn<F> {
    type Response = u32;
    type Error = anyhow::Error;
    type Future = C;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<anyhow::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, (): ()) -> C {
        self.0()
    }
}

async fn send(mut service: impl Service<()>) {
    assert!(poll_fn(|cx| service.poll_ready(cx)).await.is_ok());
    assert!(service.call(()).await.is_ok());
}

async fn default_policy(rt: Tokio) {
    let settings = PolicySettings::default();
    let policy = Policy::builder(&rt).settings(&settings, UnlessPermanent).unwrap();
    send(policy.build().unwrap().layer().layer(ServiceFn(|| large(Ok(0))))).await;
}

async fn every_stage(rt: Tokio) {
    send(full_policy(&rt).layer().layer(ServiceFn(|| large(Ok(0))))).await;
}

async fn policy_without_retries(rt: Tokio) {
    let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let policy = Policy::builder(&rt).deadline(MINUTE * 2).concurrency_limit(&limiter);
    let policy = policy.timeout(MINUTE).build().unwrap();
    send(policy.clone().layer().layer(ServiceFn(|| large(Ok(0))))).await;
    send(policy.layer_once().layer(ServiceFn(|| large(Ok(0))))).await;
}

async fn rate_limit_by_key(rt: Tokio) {
    let limiter = KeyedRateLimiter::new(&rt, Rate::per_second(1).unwrap(), 1).unwrap();
    let layer = tower::rate_limit_by_key(&limiter, |(): &()| 1);
    send(layer.layer(ServiceFn(|| large(Ok(0))))).await;
}

on_a_small_stack!(default_policy, every_stage, policy_without_retries, rate_limit_by_key,);
