// The first definition of a link wins, so these replace the README's.
//! [Networking]: ../mtaio/guide/networking/index.html
//! [`mtaio_http::ClientLayer`]: ../mtaio_http/struct.ClientLayer.html
//!
#![doc = include_str!("../README.md")]
//!
//! # What to use
//!
//! | to | use |
//! | --- | --- |
//! | serve an axum router, a tonic service or another tower service | [`Server`] |
//! | get the client's address in a handler | [`Peer`] |
//! | serve on a Unix socket, or on one that systemd has opened | [`ServerBuilder::listen`] |
//! | call other services | [`Client`] |
//! | connect through a proxy or a Unix socket | [`ClientBuilder::connector`] |
//! | use hyper's own connection types on any runtime | [`rt`] |

#![cfg_attr(docsrs, feature(doc_cfg))]

mod client;
mod config;
mod http2;
pub mod rt;
mod server;
#[cfg(feature = "tls")]
pub mod tls;

#[cfg(feature = "tls")]
pub use futures_rustls::rustls;
#[doc(no_inline)]
pub use hyper::body::Incoming;

pub use self::client::{Client, ClientBuilder, RequestError, ResponseFuture};
pub use self::server::{
    BindError, BodyError, DrainTimeout, Peer, RequestBody, Server, ServerBuilder,
};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/http/networking.md")]
struct Guide;

#[cfg(doctest)]
#[doc = concat!("```rust,test_harness\n", include_str!("../../../examples/recipes/hyper_grpc.rs"), "```")]
struct GrpcRecipe;

#[cfg(doctest)]
#[doc = concat!("```rust\n", include_str!("../../../examples/recipes/hyper_unix_socket.rs"), "```")]
struct UnixSocketRecipe;
