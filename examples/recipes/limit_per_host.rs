// Lets each host use 3 of the 20 concurrent requests, so that a slow host can't block the others.
// Each host also gets its own circuit breaker. Its `max_silence` doesn't suit every service, so
// check the conditions in that method's documentation first.
//
// `max_wait` rejects calls during a burst. Callers without a timeout can wait instead, so remove
// `max_wait` from both limiters for such callers. Then bound each host's queue with
// `max_waiting(100)`.
//
// All hosts beyond `max_keys` (10,000 by default) share one policy. With a daily quota, set
// `max_keys` to cover all the keys of a day, because a key isn't evicted until its quota has
// refilled.

use std::{io, time::Duration};

use mtaio::policy::{CircuitBreaker, Policy};
use mtaio::{ConfigError, Runtime, keyed::PerKey, limit::ConcurrencyLimiter};

type Hosts = PerKey<String, Policy<io::Error>>;

fn hosts(rt: &impl Runtime) -> Result<Hosts, ConfigError> {
    // If callers give up after 2 s, a long wait would start calls too late to finish.
    let wait = Duration::from_millis(500);
    let overall = ConcurrencyLimiter::new(rt, 20)?.max_wait(wait)?;
    Hosts::builder(rt).build(move |rt, _host| {
        Policy::builder(rt)
            // The host's limit comes first, so that its backlog holds no shared permits.
            .concurrency_limit(&ConcurrencyLimiter::new(rt, 3)?.max_wait(wait)?)
            // Once open, it rejects that backlog too.
            .breaker(&CircuitBreaker::builder(rt).max_silence(Duration::from_secs(5)).build()?)
            .concurrency_limit(&overall)
            .timeout(Duration::from_secs(5))
            .build()
    })
}

async fn deliver(hosts: &Hosts, host: &str) -> anyhow::Result<u16> {
    Ok(hosts.get(host)?.run(|_attempt| post(host)).await?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let hosts = hosts(&mtaio_tokio::Tokio::current()?)?;
    for _ in 0..10 {
        assert!(deliver(&hosts, "down.example.com").await.is_err());
    }
    assert!(hosts.get("down.example.com")?.breaker_stats().is_some_and(|it| it.is_rejecting));
    assert_eq!(deliver(&hosts, "up.example.com").await?, 200);
    Ok(())
}

/// Your request. Every `io::Error` counts against the breaker, so return a 404 as `Ok`, and a
/// 503 as `Err`.
async fn post(host: &str) -> io::Result<u16> {
    if host.starts_with("down") { Err(io::ErrorKind::ConnectionRefused.into()) } else { Ok(200) }
}
