//! Decides whether a request that has had no connection for 5 s should go to another upstream.
//!
//! Its host may be switched off, or the resolver may be about to ask its second name server. No
//! timeout suits both cases. So the request keeps waiting while the client connects to the other
//! upstreams, and fails as unsent if one of those connects quickly. As in Happy Eyeballs (RFC
//! 8305), only the connects race: there is never a second copy of the request.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hyper_util::client::legacy::connect::CaptureConnection;
use mtaio::__private::http::{Delivery, Failover, report_stalled_connect};
use mtaio_runtime::{Instant, Runtime, RuntimeExt};

use super::RequestError;
use super::connector::Route;
use super::origin::Origin;
use super::pool::Pool;

const STALLED_AFTER: Duration = Duration::from_secs(5);

/// The other upstreams get a head start, so that checking them doesn't delay the request.
const PROBE_AFTER: Duration = Duration::from_secs(4);

/// How many other upstreams one request connects to.
const MAX_PROBES: usize = 8;

/// Watches one request until it has a connection.
pub(super) struct Stall {
    connection: CaptureConnection,
    /// `None` if the request can't go elsewhere.
    failover: Option<(Failover, Delivery)>,
}

impl Stall {
    pub(super) const fn new(
        connection: CaptureConnection,
        failover: Option<(Failover, Delivery)>,
    ) -> Self {
        Self { connection, failover }
    }

    /// Awaits `response`, which comes by `route`, unless the request should move on.
    pub(super) async fn watch<T>(
        self,
        response: impl Future<Output = Result<T, RequestError>>,
        route: &Route,
        pool_of: impl Fn(Origin) -> Arc<Pool>,
    ) -> Result<T, RequestError> {
        let mut response = pin!(response);
        let mut timer = pin!(async { route.rt().sleep(STALLED_AFTER).await }.fuse());
        let mut is_stalled = false;
        let mut elsewhere = pin!(self.move_on(route, pool_of));

        poll_fn(|cx| {
            let polled = response.as_mut().poll(cx);
            // A request only gets its connection while it is polled, so until the next poll it can
            // be dropped unsent.
            if polled.is_ready() || self.connection.connection_metadata().is_some() {
                return polled;
            }

            is_stalled |= timer.as_mut().poll(cx).is_ready();
            if is_stalled {
                report_stalled_connect();
            }
            elsewhere.as_mut().poll(cx).map(Err)
        })
        .await
    }

    /// Returns the request's error once another upstream can be reached. Never completes otherwise.
    async fn move_on(&self, route: &Route, pool_of: impl Fn(Origin) -> Arc<Pool>) -> RequestError {
        let Some((failover, delivery)) = &self.failover else { return pending().await };
        let began = route.rt().now();
        route.rt().sleep(PROBE_AFTER).await;

        // If a middleware has rewritten the URL, we can't know where the others lead.
        let is_rewritten = Origin::of(&failover.url).ok().as_ref() != Some(route.origin());
        let mut pools = Vec::new();
        if !is_rewritten {
            let untried = (failover.untried)().into_iter();
            let origins = untried.filter_map(|(url, _)| Origin::of(&url).ok());
            pools.extend(origins.take(MAX_PROBES).map(pool_of));
            if !is_any_reachable(&pools, began).await {
                return pending().await;
            }
        }

        // The next upstream in line may be as slow as this one, so name one that has connected.
        route.rt().sleep_until(began.saturating_add(STALLED_AFTER)).await;
        let has_connected = |origin: Origin| {
            let mut routes = pools.iter().map(|pool| pool.route());
            routes.any(|route| *route.origin() == origin && route.has_connected_fast(began))
        };
        let next = (failover.untried)()
            .into_iter()
            .find(|(url, _)| is_rewritten || Origin::of(url).is_ok_and(has_connected));
        let Some((_, prefer)) = next else { return pending().await };
        prefer();

        delivery.move_on();
        let message = format!("timed out after {STALLED_AFTER:?}, to try another upstream");
        RequestError::connect(
            route.origin().clone(),
            io::Error::new(io::ErrorKind::TimedOut, message),
        )
    }
}

async fn is_any_reachable(pools: &[Arc<Pool>], since: Instant) -> bool {
    let mut probes: FuturesUnordered<_> =
        pools.iter().map(|pool| pool.route().is_reachable(since)).collect();
    while let Some(is_reachable) = probes.next().await {
        if is_reachable {
            return true;
        }
    }
    false
}
