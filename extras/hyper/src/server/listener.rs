//! Erases the type of a server's listener.

use std::io;
use std::net::SocketAddr;

use futures_util::future::BoxFuture;
use mtaio_runtime::Accept;

use crate::rt::Transport;

pub(super) type Accepted = (Box<dyn Transport>, SocketAddr);

/// The dyn-compatible form of [`Accept`].
pub(super) trait Listener: Send + Sync {
    fn next_connection(&self) -> BoxFuture<'_, io::Result<Accepted>>;
}

impl<L: Accept> Listener for L {
    fn next_connection(&self) -> BoxFuture<'_, io::Result<Accepted>> {
        Box::pin(async move {
            let (stream, peer) = self.accept().await?;
            Ok((Box::new(stream) as Box<dyn Transport>, peer))
        })
    }
}
