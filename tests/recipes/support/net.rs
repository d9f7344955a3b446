//! Replaces `tokio::net` for a program that serves with axum, since a paused clock doesn't wait for real sockets.

use std::io;
use std::sync::Arc;

use mtaio::queue::Queue;
use tokio::io::{DuplexStream, duplex};

thread_local!(static BACKLOG: Arc<Queue<DuplexStream>> = Arc::new(Queue::bounded(100).unwrap()));

pub(crate) struct TcpListener;

impl TcpListener {
    pub(crate) async fn bind(_address: &str) -> io::Result<Self> {
        Ok(Self)
    }
}

impl axum::serve::Listener for TcpListener {
    type Io = DuplexStream;
    type Addr = ();

    async fn accept(&mut self) -> (DuplexStream, ()) {
        (BACKLOG.with(Arc::clone).get().await.unwrap(), ())
    }

    fn local_addr(&self) -> io::Result<()> {
        Ok(())
    }
}

/// Connects to this test's listener, which doesn't have to be bound yet.
pub(crate) fn connect() -> DuplexStream {
    let (client, server) = duplex(4_096);
    BACKLOG.with(|backlog| backlog.try_put(server)).unwrap();
    client
}
