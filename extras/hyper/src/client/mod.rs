//! The client. `pools.rs` picks the pool for a request's origin (`origin.rs`), and the pool (`pool.rs`) opens
//! connections with `connector.rs`. If a connect is slow, `stall.rs` decides whether the request
//! should go elsewhere, and `spare.rs` keeps the connections that this leaves without a request.
//! If requests keep leaving before they are connected, `rescue.rs` finishes a connect for them, in
//! a task from `idle_task.rs`. `shedder.rs` closes such sockets when file descriptors run out.
//! Requests that require HTTP/2 share one connect, in `opener.rs`.

mod builder;
mod connector;
mod error;
mod failure;
mod idle_task;
mod opener;
mod origin;
mod pool;
mod pools;
mod preface;
mod protocol;
mod rescue;
mod shedder;
mod spare;
mod stall;
#[cfg(feature = "tls")]
mod tls;
mod watch;

pub use self::builder::ClientBuilder;
pub use self::error::RequestError;
pub use self::pools::{Client, ResponseFuture};
