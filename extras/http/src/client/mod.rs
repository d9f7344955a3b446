//! Client middleware: retries, timeouts, and a circuit breaker per host.
//!
//! [`ClientLayer`] wraps a client, which can be any tower [`Service`](tower_service::Service) that takes an
//! `http::Request`:
//!
//! ```
//! use bytes::Bytes;
//! use http::{Request, Response};
//! use http_body_util::Full;
//! use mtaio_http::ClientLayer;
//!
//! # mtaio_sim::Sim::run(0, |rt| async move {
//! # let http = tower::service_fn(async |_: Request<Full<Bytes>>| {
//! #     Ok::<_, std::io::Error>(Response::new(Full::<Bytes>::from("ada")))
//! # });
//! let client = ClientLayer::new(&rt)?.wrap(http);
//!
//! let request = Request::get("http://users.internal/1").body(Full::<Bytes>::default())?;
//! assert_eq!(client.send(request).await?.status(), 200);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # }).unwrap();
//! ```
//!
//! `rt` is your program's runtime handle, such as [`mtaio_tokio::Tokio`]. [`Convert`] adapts reqwest.
//!
//! # What is retried
//!
//! | request | retried |
//! | --- | --- |
//! | `GET`, `HEAD`, `OPTIONS`, `TRACE`, `PUT`, `DELETE` | yes |
//! | with an `Idempotency-Key` header | yes |
//! | with the [`Idempotent`] extension | if it is `true` |
//! | anything else, such as `POST` | never, not even after a timeout, unless [nothing was sent](ClientLayer::unsent_if) |
//!
//! A [hedge](mtaio::policy::Hedge) duplicates only safe requests such as `GET`, and those marked
//! `Idempotent(true)`. If two `DELETE`s ran concurrently, one of them would get 404.
//!
//! An attempt fails if it gets no response, or a status of 408, 425, 429, 500, 502, 503 or 504.
//! [`failure_if`](ClientLayer::failure_if) changes this. With an `Idempotency-Key`, a 409 to a retry is also a failure:
//! it means that the server is still processing the first attempt.
//!
//! The backoff honors `Retry-After`. If the server asks for more time than is left, the request isn't retried.
//!
//! If the last attempt gets a response, the caller receives it whatever its status. Earlier responses are dropped
//! before the backoff, so that they don't hold on to a connection.
//!
//! # Failover
//!
//! With [`upstreams`](ClientLayer::upstreams), every request goes to one of several hosts, and a retry goes to another.
//!
//! # Bodies
//!
//! A body that implements `Clone`, such as `Full<Bytes>`, `Empty<Bytes>` or `String`, is cloned for each attempt. Other
//! bodies need [`streaming`](ClientLayer::streaming), which retries a request only if its body is empty.
//!
//! The policy ends at the response head. [`cover_bodies`](ClientLayer::cover_bodies) extends it to the response body.
//!
//! # gRPC
//!
//! If a call fails before its first message, its code is mapped to an HTTP status: `UNAVAILABLE` to 503,
//! `RESOURCE_EXHAUSTED` to 429, `DEADLINE_EXCEEDED` to 504, and `INTERNAL`, `UNKNOWN` and `DATA_LOSS` to 500.
//!
//! A tonic channel needs [`streaming`](ClientLayer::streaming) and a layer of its own, because its requests don't name
//! the host. It gets the timeouts and the circuit breaker, but no retries, since every gRPC body is a stream. To retry
//! a call, run the generated client's method under a [`Policy`](mtaio::policy::Policy), as in
//! [HTTP and gRPC: Retrying gRPC calls].
//!
//! [HTTP and gRPC: Retrying gRPC calls]: ../../mtaio/guide/http/index.html#recipes
//! [`mtaio_tokio::Tokio`]: ../../mtaio_tokio/struct.Tokio.html

mod base_url;
mod cause;
mod convert;
mod covered;
mod error;
mod forward;
mod hosts;
mod layer;
mod redact;
mod repeat;
mod responses;
mod service;
mod serving;
mod unsent;

#[doc(inline)]
pub use mtaio::__private::http::Idempotent;

pub use self::base_url::BaseUrl;
pub use self::error::{ClientError, Failure, SentOnce};
pub use self::repeat::{Cloned, RepeatBody, Streaming};
pub use crate::headers::retry_after;

// These have their pages in the crate's root.
#[doc(no_inline)]
pub use self::{convert::Convert, layer::ClientLayer, service::ClientService};
