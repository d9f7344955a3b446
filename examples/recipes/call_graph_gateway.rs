// The public layers of a call graph, which limit each tenant and ignore the clients' deadlines. It
// needs `axum`, `http` and `mtaio-http`.
//
// Pass `expose` the result of `protect`, from `call_graph_service.rs`. Each instance of the gateway
// counts on its own, so divide a tenant's limit among the instances. Choose a limit that your spare
// capacity can absorb.

use std::time::Duration;

use axum::Router;
use http::request::Parts;
use mtaio::{ConfigError, Runtime, limit::Rate};
use mtaio_http::{ReceiveDeadline, server::LimitLayer};

fn expose(
    rt: &impl Runtime,
    router: Router,
    limit: Duration,
    per_tenant: Rate,
    burst: u32,
) -> Result<Router, ConfigError> {
    // Your authentication must overwrite this header, in a layer outside these two.
    let tenant = |request: &Parts| request.headers.get("x-tenant").cloned();
    Ok(router
        .layer(ReceiveDeadline::new(rt, limit)?.ignore_callers())
        .layer(LimitLayer::rate(rt, per_tenant, burst, tenant)?))
}
