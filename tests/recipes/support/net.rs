//! Replaces `tokio::net` for a program that serves with axum, since a paused clock doesn't wait for real sockets.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::serve::{ListenerExt, TapIo};
use mtaio::queue::Queue;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

thread_local!(static BACKLOG: Arc<Queue<DuplexStream>> = Arc::new(Queue::bounded(100).unwrap()));

pub(crate) struct TcpListener;

/// axum provides `ConnectInfo` for a custom listener only through this wrapper.
type Bound = TapIo<TcpListener, fn(&mut DuplexStream)>;

impl TcpListener {
    pub(crate) async fn bind(_address: &str) -> io::Result<Bound> {
        let ignore: fn(&mut DuplexStream) = |_| {};
        Ok(Self.tap_io(ignore))
    }
}

impl axum::serve::Listener for TcpListener {
    type Io = DuplexStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (DuplexStream, SocketAddr) {
        (BACKLOG.with(Arc::clone).get().await.unwrap(), ([127, 0, 0, 1], 50_000).into())
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 8080).into())
    }
}

/// Connects to this test's listener, which doesn't have to be bound yet.
pub(crate) fn connect() -> DuplexStream {
    let (client, server) = duplex(4_096);
    BACKLOG.with(|backlog| backlog.try_put(server)).unwrap();
    client
}

/// Sends a `GET`, reads the whole response and returns its status. The connection stays open.
pub(crate) async fn get_status(connection: &mut DuplexStream, path: &str) -> u16 {
    let request = format!("GET {path} HTTP/1.1\r\nhost: shop\r\n\r\n");
    connection.write_all(request.as_bytes()).await.unwrap();

    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(super::finish(connection.read_u8()).await.unwrap().into());
    }

    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    connection.read_exact(&mut body).await.unwrap();
    head.split(' ').nth(1).unwrap().parse().unwrap()
}
