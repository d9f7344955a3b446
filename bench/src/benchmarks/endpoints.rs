//! The choice among healthy endpoints without limits, while other calls are in flight.

use std::hint::black_box;
use std::sync::Arc;

use futures::stream::{FuturesUnordered, StreamExt};
use mtaio::policy::{Endpoints, Policy, Retry};
use tokio::sync::Mutex;
use tower::balance::p2c::Balance;
use tower::discover::ServiceList;
use tower::load::{CompleteOnResponse, PendingRequestsDiscover};
use tower::{Service, ServiceExt, service_fn};

use super::policies::answer_later;
use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost};

const CONCURRENCY: usize = 64;

pub(super) fn list_hot_paths<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    catalog.add("call through 3 `Endpoints`", || beside_p2c(host, 3, 1.3));
    catalog.add("call through 1,000 `Endpoints`", || beside_p2c(host, 1_000, 1.3));
}

pub(super) fn list_variants<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    catalog.add("call through 20 `Endpoints`", || beside_p2c(host, 20, 2.5));
    catalog.add("call through 100 `Endpoints`", || beside_p2c(host, 100, 2.5));
}

fn beside_p2c(host: &TokioHost, endpoints: u32, target: f64) -> Outcome<Benchmark> {
    let benchmark = Benchmark::new(ours(host, endpoints)?);
    Ok(benchmark.peer("tower's p2c", Some(Target::Cpu(target)), tower(host, endpoints)))
}

fn ours(host: &TokioHost, endpoints: u32) -> Outcome<Side> {
    let rt = &host.adapter;
    let names = (0..endpoints).map(|number| format!("replica-{number}"));
    let policy = Policy::builder(rt).retry(Retry::builder().any_error().build()?).build()?;
    let client = Arc::new((Endpoints::least_busy(names).build(rt)?, policy));

    Ok(host.side(move |count| {
        let client = Arc::clone(&client);
        async move {
            let (endpoints, policy) = &*client;
            let mut calls = FuturesUnordered::new();
            for _ in 0..count {
                finish_until(CONCURRENCY - 1, &mut calls).await?;
                calls.push(endpoints.run(policy, |_, _| answer_later()));
            }
            Ok(finish_until(0, &mut calls).await?)
        }
    }))
}

/// Like `least_busy`, it draws two endpoints and takes the one with fewer calls in flight.
fn tower(host: &TokioHost, endpoints: u32) -> Side {
    let services = Vec::from_iter((0..endpoints).map(|_| service_fn(|()| answer_later())));
    let services = ServiceList::new::<()>(services);
    let loads = PendingRequestsDiscover::new::<()>(services, CompleteOnResponse::default());
    // Like ours, it is built once, so that no round pays for adding the endpoints.
    let balance = Arc::new(Mutex::new(Balance::<_, ()>::new(loads)));

    host.side(move |count| {
        let balance = Arc::clone(&balance);
        async move {
            let mut balance = balance.lock().await;
            let mut calls = FuturesUnordered::new();
            for _ in 0..count {
                finish_until(CONCURRENCY - 1, &mut calls).await?;
                calls.push(balance.ready().await?.call(()));
            }
            finish_until(0, &mut calls).await
        }
    })
}

/// Waits until at most `limit` calls are left.
async fn finish_until<F, E>(limit: usize, calls: &mut FuturesUnordered<F>) -> Result<(), E>
where
    F: Future<Output = Result<u64, E>>,
{
    while calls.len() > limit {
        black_box(calls.next().await.transpose()?);
    }
    Ok(())
}
