//! What an instance calls the backend with: a policy or a `ClientLayer`, a limiter, and endpoints.

use std::io;
use std::sync::Arc;

use anyhow::{Result, anyhow};
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{Request, Response};
use mtaio::error::FlattenErr;
use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, AdaptiveRateLimiter, ConcurrencyLimiter, Outcome, Rate,
    RateLimiter, RateRule,
};
use mtaio::policy::{
    self, Classify, Endpoints, HedgeSettings, OnlyRetryable, Policy, PolicySettings,
    UnlessPermanent,
};
use mtaio::{ConfigError, RetryAfter, Runtime, RuntimeExt};
use mtaio_http::ClientLayer;
use mtaio_http::client::{BaseUrl, Failure};
use mtaio_redis::RedisNode;
use mtaio_redis::limit::{Fallback, SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_sim::net::Host;
use tower::service_fn;

use super::backend::{Reply, Server};
use super::plan::{Client, Limit, Order, Plan, Rule, Timeouts};
use crate::support::SECOND;

/// Calls the backend for a batch with this number of items.
pub(super) type Call = Arc<dyn Fn(usize) -> BoxFuture<'static, Result<()>> + Send + Sync>;

const URLS: [&str; 2] = ["http://eu.example", "http://us.example"];

pub(super) fn build(plan: &Plan, host: &Host, servers: &[Server]) -> Result<Call> {
    match plan.client {
        Client::Policy => {
            let limiter = Limiter::new(plan, host, &servers[0])?;
            let policy = limiter.policy(plan, host, UnlessPermanent)?;
            let shared = Arc::new((policy, host.clone(), servers[0].clone()));
            Ok(erase(shared, |shared, items| async move {
                let (policy, host, server) = &*shared;
                policy.run(|_| call(host, server, items)).await.flatten_err()
            }))
        }
        Client::Endpoints(order) => {
            let endpoints = endpoints(plan, host, order, vec![0, 1])?;
            let policy = Policy::builder(host).settings(&failover(plan), UnlessPermanent)?;
            let policy: Policy<anyhow::Error> = policy.build()?;
            let shared = Arc::new((endpoints, policy, host.clone(), servers.to_vec()));
            Ok(erase(shared, |shared, items| async move {
                let (endpoints, policy, host, servers) = &*shared;
                let attempt = |index: Arc<usize>, _| call(host, &servers[*index], items);
                endpoints.run(policy, attempt).await.flatten_err()
            }))
        }
        Client::Layer => {
            let limiter = Limiter::new(plan, host, &servers[0])?;
            let policy: Policy<Failure> = limiter.policy(plan, host, OnlyRetryable)?;
            Ok(over_http(
                &ClientLayer::with_policy(host, move |_, _| Ok(policy.clone()))?,
                host,
                servers,
            ))
        }
        Client::Upstreams(order) => {
            let urls: Vec<BaseUrl> = URLS.map(|url| url.parse().unwrap()).into();
            let layer = ClientLayer::with_settings(host, &failover(plan))?;
            let layer = layer.upstream_endpoints(&endpoints(plan, host, order, urls)?);
            Ok(over_http(&layer, host, servers))
        }
    }
}

/// Boxes a function that gets a clone of `state` for each call.
pub(super) fn erase<S, I, F>(
    state: S,
    function: impl Fn(S, I) -> F + Send + Sync + 'static,
) -> Arc<dyn Fn(I) -> BoxFuture<'static, Result<()>> + Send + Sync>
where
    S: Clone + Send + Sync + 'static,
    F: Future<Output = Result<()>> + Send + 'static,
{
    Arc::new(move |input| function(state.clone(), input).boxed())
}

async fn call(host: &Host, server: &Server, items: usize) -> Result<()> {
    match server.call(host, items).await {
        Reply::Ok => Ok(()),
        Reply::Unavailable => Err(anyhow!("503 Service Unavailable")),
        Reply::RetryAfter(delay) => Err(RetryAfter::new(delay, "429 Too Many Requests").into()),
    }
}

fn over_http(layer: &ClientLayer, host: &Host, servers: &[Server]) -> Call {
    let host = host.clone();
    let servers = servers.to_vec();
    let client = layer.wrap(service_fn(move |request: Request<usize>| {
        let index = usize::from(request.uri().host() == Some("us.example"));
        respond(host.clone(), servers[index].clone(), request.into_body())
    }));

    erase(client, |client, items| async move {
        let response = client.send(Request::get(URLS[0]).body(items)?).await?;
        client.failure(&response).map_or(Ok(()), |failure| Err(failure.into()))
    })
}

async fn respond(host: Host, server: Server, items: usize) -> io::Result<Response<()>> {
    let response = match server.call(&host, items).await {
        Reply::Ok => Response::builder(),
        Reply::Unavailable => Response::builder().status(503),
        Reply::RetryAfter(delay) => {
            Response::builder().status(429).header("retry-after", delay.as_secs())
        }
    };
    response.body(()).map_err(io::Error::other)
}

fn settings(plan: &Plan) -> PolicySettings {
    // That is near the 95th percentile.
    let hedge = HedgeSettings { after: 2 * plan.latency, ..HedgeSettings::default() };
    let standard = PolicySettings {
        hedge: plan.has_hedge.then_some(hedge),
        breaker: PolicySettings::default().breaker.filter(|_| plan.has_breaker),
        ..PolicySettings::default()
    };
    match plan.timeouts {
        Timeouts::Standard | Timeouts::Unchanged => standard,
        Timeouts::Short => PolicySettings {
            deadline: Some(plan.patience),
            timeout: Some(plan.patience / 2),
            ..standard
        },
    }
}

/// The endpoints have the timeout.
fn failover(plan: &Plan) -> PolicySettings {
    PolicySettings { timeout: None, ..settings(plan) }
}

/// The recipe "When all endpoints are overloaded", with its times scaled to the callers' patience.
fn endpoints<V>(plan: &Plan, host: &Host, order: Order, list: Vec<V>) -> Result<Endpoints<V>>
where
    V: PartialEq + Send + Sync + 'static,
{
    let mut builder = match order {
        Order::InOrder => Endpoints::in_order(list),
        Order::LeastBusy => Endpoints::least_busy(list),
    };

    let max_wait = plan.max_wait();
    let start = plan.first_limit;
    if plan.limit == Limit::AdaptiveConcurrency {
        builder = builder.configure(move |_, endpoint| {
            let limit =
                AdaptiveConcurrency::new(endpoint.runtime(), Adaptation::new().start(start))?;
            Ok(endpoint.concurrency_limit(&limit.max_wait(max_wait)?))
        });
    }
    Ok(builder.max_wait(plan.patience / 10).timeout(plan.patience / 2).build(host)?)
}

enum Limiter {
    None,
    Concurrency(ConcurrencyLimiter),
    AdaptiveConcurrency(AdaptiveConcurrency),
    SharedConcurrency(SharedConcurrencyLimiter),
    Rate(RateLimiter),
    SharedRate(SharedRateLimiter),
}

impl Limiter {
    fn new(plan: &Plan, host: &Host, server: &Server) -> Result<Self> {
        let redis = || RedisNode::builder("redis://redis".parse().unwrap()).connect(host);
        let max_wait = plan.max_wait();
        let share = Rate::hertz(plan.calls_per_second(100))?;

        Ok(match plan.limit {
            Limit::None => Self::None,
            Limit::Concurrency => Self::Concurrency(
                ConcurrencyLimiter::new(host, plan.permits())?.max_wait(max_wait)?,
            ),
            Limit::AdaptiveConcurrency => {
                let limiter =
                    AdaptiveConcurrency::new(host, Adaptation::new().start(plan.first_limit))?;
                Self::AdaptiveConcurrency(limiter.max_wait(max_wait)?)
            }
            Limit::SharedConcurrency => {
                let total = plan.permits() * plan.instances;
                let limiter = SharedConcurrencyLimiter::builder(&redis()?, "backend", total);
                let limiter = limiter.fallback(Fallback::Local(plan.permits())).build(host)?;
                Self::SharedConcurrency(limiter.max_wait(max_wait)?)
            }
            Limit::Rate => {
                Self::Rate(RateLimiter::new(host, share, plan.permits())?.max_wait(max_wait)?)
            }
            Limit::AdaptiveRate(rule) => Self::Rate(adaptive_rate(plan, host, server, rule)?),
            Limit::SharedRate => {
                let total = Rate::hertz(plan.capacity())?;
                let limiter = SharedRateLimiter::builder(&redis()?, "backend", total, plan.workers);
                let limiter = limiter.fallback(Fallback::Local(share)).build(host)?;
                Self::SharedRate(limiter.max_wait(max_wait)?)
            }
        })
    }

    /// The standard policy's stages, with this limiter between the breaker and the timeout.
    fn policy<E, C>(&self, plan: &Plan, host: &Host, classify: C) -> Result<Policy<E>, ConfigError>
    where
        E: Send + Sync + 'static,
        C: Classify<E> + Copy + Send + Sync + 'static,
    {
        let verdict = move |error: &E| classify.classify(error);
        let max_pause = plan.max_wait() / 2;

        let builder = Policy::builder(host).settings(&settings(plan), classify)?;
        let builder = match self {
            Self::None => builder,
            Self::Concurrency(limiter) => builder.concurrency_limit(limiter),
            Self::SharedConcurrency(limiter) => builder.concurrency_limit(limiter),
            Self::AdaptiveConcurrency(limiter) => {
                // The backend's only errors are 429 and 503.
                builder.limit(policy::Limit::new(limiter).learning(|_: &E| Outcome::Overload))
            }
            Self::Rate(limiter) => {
                builder.rate_limit(limiter).pause_on_retry_after_with(limiter, max_pause, verdict)
            }
            Self::SharedRate(limiter) => {
                builder.rate_limit(limiter).pause_on_retry_after_with(limiter, max_pause, verdict)
            }
        };

        let policy = builder.build()?;
        match plan.timeouts {
            Timeouts::Short | Timeouts::Unchanged => Ok(policy),
            Timeouts::Standard => policy.max_silence((10 * SECOND).min(5 * plan.patience)),
        }
    }
}

/// Returns a limiter whose rate follows the server's mean load of every five seconds.
fn adaptive_rate(plan: &Plan, host: &Host, server: &Server, rule: Rule) -> Result<RateLimiter> {
    const SAMPLES: u32 = 20;
    let percent = |load| Rate::hertz(plan.calls_per_second(load));
    let rule = match rule {
        Rule::Recovering => RateRule::Recovering,
        Rule::Steps => RateRule::Steps,
        Rule::Aimd => RateRule::aimd(percent(5)?),
    };
    let limiter = AdaptiveRateLimiter::<String>::new(host)
        .initial(percent(100)?)?
        .between(percent(10)?, percent(100)?)?
        .burst(plan.permits())?
        .rule(rule)?
        .max_wait(plan.max_wait())?;

    let resource = limiter.resource("backend");
    let clock = host.clone();
    let server = server.clone();
    let report = async move {
        loop {
            let mut load = 0.0;
            for _ in 0..SAMPLES {
                clock.sleep(5 * SECOND / SAMPLES).await;
                load += server.load(clock.now());
            }
            limiter.adjust_rate("backend", load / f64::from(SAMPLES)).unwrap();
        }
    };
    host.spawn(report).detach();
    Ok(resource)
}
