//! What the server and the client share for HTTP/2.
//!
//! hyper sends the pings, but it would close a connection whose ping is merely waiting behind data. So its ping
//! timeout is disabled, and `stream.rs` enforces ours: it finds the frames in a connection's bytes with `frames.rs`,
//! and `liveness.rs` works out from them when the peer is overdue. A server adds pings of its own, from
//! `receipts.rs`, to learn which responses have arrived.

mod frames;
mod liveness;
mod receipts;
mod settings;
mod stream;
mod stream_ids;

pub(crate) use self::frames::PREFACE;
pub(crate) use self::settings::{Http2Settings, MIB};
pub(crate) use self::stream::WatchedStream;
pub(crate) use self::stream_ids::{StreamId, StreamIds};
