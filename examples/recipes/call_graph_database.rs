// The policy for a database at the last hop of a call graph. It needs `http`, `mtaio-http` and
// `tracing`.
//
// The policy has a breaker, but no retry, because the service's caller retries. A retry after the
// timeout would have no time to finish, and would keep a slow database overloaded.
//
// - An error that the request has caused must not reach the policy, or one tenant's invalid input
//   opens the breaker for all tenants. Return a missing row, invalid input or a violated constraint
//   inside `Ok`, and respond with a 4xx yourself.
// - A fan-out with `try_join_all` can keep the breaker from closing. After an outage, the breaker
//   admits three probes and rejects the other calls. The first rejection cancels the probes, so
//   slow queries never finish. Await the calls with `join_all` instead.
// - If clients can cause queries that time out, such as searches, give those queries their own
//   policy.

use std::time::Duration;

use http::StatusCode;
use mtaio::policy::{Policy, PolicyError, PolicySettings, UnlessPermanent};
use mtaio::{ConfigError, Runtime};
use mtaio_http::server::Rejection;

/// `limit` is this service's time limit.
fn database_policy(
    rt: &impl Runtime,
    limit: Duration,
) -> Result<Policy<anyhow::Error>, ConfigError> {
    let timeout = Some(limit.saturating_sub(Duration::from_millis(200)));
    let settings =
        PolicySettings { timeout, deadline: None, retry: None, ..PolicySettings::default() };
    Policy::builder(rt).settings(&settings, UnlessPermanent)?.build()
}

/// In a handler, write `policy.run(async |_| query().await).await.map_err(status)?`.
fn status(error: PolicyError<anyhow::Error>) -> StatusCode {
    tracing::warn!("a query failed: {error:#}");
    Rejection::from(&error).status // 502, 503 if the breaker is open, or 504 after a timeout.
}
