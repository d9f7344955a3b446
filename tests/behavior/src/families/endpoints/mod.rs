//! Failover between up to three hosts, which are called directly or over HTTP.

mod direct;
mod http;

use mtaio::ConfigError;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{BreakerSettings, EndpointBuilder, EndpointHandle, Endpoints};

use crate::world::{Error, World, ms};

const HOSTS: [&str; 3] = ["eu", "us", "asia"];

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let hosts = &HOSTS[..w.number("hosts", "2 3 3 3 1")];
    if w.flag("http") { http::run(&w, hosts).await } else { direct::run(&w, hosts).await }
}

fn endpoints<V: Send + Sync + 'static>(
    w: &World,
    values: Vec<V>,
    name_of: fn(&V) -> &str,
) -> Result<Endpoints<V>, ConfigError> {
    let mut builder = match w.choose("order", "in_order in_order least_busy") {
        "in_order" => Endpoints::in_order(values),
        _ => Endpoints::least_busy(values),
    };
    if w.flag("free_failover") {
        builder = builder.free_failover();
    }
    if w.flag("quick_ejection") {
        builder = builder.breaker(quick_breaker()).max_ejection(ms(3_000));
    }
    if w.flag("max_pause") {
        builder = builder.max_pause(ms(300));
    }
    if let Some(limit) = w.time("max_wait", "none none 20 250") {
        builder = builder.max_wait(limit);
    }
    if let Some(limit) = w.time("endpoint_timeout", "none none 800") {
        builder = builder.timeout(limit);
    }
    if w.flag("max_silence") {
        builder = builder.max_silence(ms(1_200));
    }
    if let Some(limit) = w.time("probe_streams_for", "none none none 1500") {
        builder = builder.probe_streams_for(limit);
    }

    let world = w.clone();
    let endpoints = builder
        .configure(move |value, endpoint| limit(&world, endpoint.name(name_of(value))))
        .build(w)?;
    let ejected = w.number("ejected", "0 0 0 0 1 3");
    endpoints.handles().iter().take(ejected).for_each(EndpointHandle::eject);
    Ok(endpoints)
}

fn quick_breaker() -> BreakerSettings {
    BreakerSettings {
        window: 4,
        min_calls: Some(2),
        open_for: ms(700),
        probes: 1,
        ..BreakerSettings::default()
    }
}

fn limit(w: &World, endpoint: EndpointBuilder) -> Result<EndpointBuilder, ConfigError> {
    let permits = ConcurrencyLimiter::new(w, 2)?;
    let rate = RateLimiter::new(w, Rate::per_second(2)?, 3)?;

    Ok(match w.choose("limit", "none none none permits max_waiting rate cost both") {
        "permits" => endpoint.concurrency_limit(&permits),
        "max_waiting" => endpoint.concurrency_limit(&permits.max_waiting(1)),
        "rate" => endpoint.rate_limit(&rate),
        "cost" => endpoint.cost_limit(&rate),
        "both" => endpoint.concurrency_limit(&permits).rate_limit(&rate),
        _ => endpoint,
    })
}
