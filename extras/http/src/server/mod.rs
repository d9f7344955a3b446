//! Server middleware: per-client limits, load shedding, idempotency keys, metrics and draining.
//!
//! | to | use |
//! | --- | --- |
//! | limit each client's rate or concurrency | [`LimitLayer`] |
//! | identify clients by address | [`peer_network`], or [`TrustedProxies`] behind a proxy |
//! | run requests under a [`Policy`](mtaio::policy::Policy), and respond with 429, 503 or 504 when it rejects one | [`RejectLayer`] |
//! | give those responses a short body | [`RejectionText`] |
//! | run a request once, even if it is retried with the same `Idempotency-Key` | [`IdempotencyLayer`] |
//! | count and time requests by route | [`MetricsLayer`] |
//! | respond to readiness checks, and shut down behind a load balancer | [`DrainLayer`] |
//! | time requests out | [`ReceiveDeadline`](crate::ReceiveDeadline), with [`ignore_callers`](crate::ReceiveDeadline::ignore_callers) on a public port |
//!
//! These are tower layers over `http::Request`, so they work with axum, tonic and hyper. The response body type must
//! implement `Default`, because a rejection has an empty body until [`RejectionText`] fills it in. gRPC clients get a
//! `grpc-status` instead of an HTTP status.

mod drain;
mod idempotency;
mod limit;
mod metrics;
mod proxies;
mod reject;
mod text;

pub use self::drain::{DrainFuture, DrainLayer, DrainService};
pub use self::idempotency::{
    IdempotencyBody, IdempotencyKey, IdempotencyLayer, IdempotencyService,
};
pub use self::limit::{CoveredFuture, LimitFuture, LimitLayer, LimitService};
pub use self::metrics::{MetricsBody, MetricsFuture, MetricsLayer, MetricsService};
pub use self::proxies::{TrustedProxies, client_network, peer_network};
pub use self::reject::{RejectFuture, RejectLayer, RejectService, Rejection};
pub use self::text::{RejectionText, RejectionTextFuture, RejectionTextService};
