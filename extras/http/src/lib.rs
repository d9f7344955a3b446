// The first definition of a link wins, so this one replaces the README's.
//! [HTTP and gRPC]: ../mtaio/guide/http/index.html
//!
#![doc = include_str!("../README.md")]
//!
//! # What to use
//!
//! | to | use |
//! | --- | --- |
//! | call other services | [`client`]: [`ClientLayer`] |
//! | propagate a deadline to them | [`deadline`]: [`SendDeadline`] |
//! | time requests out, or honor the caller's deadline | [`deadline`]: [`ReceiveDeadline`] |
//! | run a retried `POST` once | [`server`]: [`IdempotencyLayer`](server::IdempotencyLayer) |
//! | limit, reject and measure requests | [`server`]: [`LimitLayer`](server::LimitLayer), [`RejectLayer`](server::RejectLayer), [`MetricsLayer`](server::MetricsLayer) |
//! | shut down behind a load balancer | [`server`]: [`DrainLayer`](server::DrainLayer) |
//!
//! # Cargo features
//!
//! The `tracing` feature adds the host to a client's log events, and logs the layers' warnings. The
//! `axum` feature lets an `IdempotencyLayer` tell the paths of nested axum routers apart. Both are
//! on by default.
//!
//! # Limitations
//!
//! This crate is middleware only: bring your own client or server. Deadlines cover a request up to the
//! response head. So do permits and latencies, unless you set `cover_bodies` on the [client](ClientLayer::cover_bodies),
//! the [limit](server::LimitLayer::cover_bodies) or the [metrics](server::MetricsLayer::cover_bodies).

mod body;
pub mod client;
pub mod deadline;
mod headers;
mod log;
pub mod server;
mod span;

use std::pin::Pin;

use http::Response;

pub use self::body::CoveredBody;
#[doc(inline)]
pub use self::client::{ClientLayer, ClientService, Convert};
pub use self::deadline::{ReceiveDeadline, SendDeadline};

/// The future of a [`ClientService`]: the response, or the inner service's error.
pub type ResponseFuture<B, E> = Pin<Box<dyn Future<Output = Result<Response<B>, E>> + Send>>;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/http/http.md")]
struct Guide;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/http/streaming.md")]
struct StreamingGuide;
