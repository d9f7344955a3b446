//! A server whose process runs out of file descriptors.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use axum::routing::get;
use futures_util::future::try_join_all;
use futures_util::{AsyncRead, AsyncWrite, AsyncWriteExt};
use http::Version;
use mtaio::{Accept, Network, Runtime, RuntimeExt};
use mtaio_hyper::{Client, Server};
use mtaio_sim::net::Net;

use crate::common::*;

/// The file descriptors of a process. Each open socket holds a clone of `open`.
pub(crate) struct Descriptors {
    limit: AtomicUsize,
    open: Arc<()>,
}

impl Descriptors {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit: limit.into(), open: Arc::default() }
    }

    pub(crate) fn open(&self) -> Option<Arc<()>> {
        (self.free() > 0).then(|| Arc::clone(&self.open))
    }

    pub(crate) fn used(&self) -> usize {
        Arc::strong_count(&self.open) - 1
    }

    fn free(&self) -> usize {
        self.limit.load(Ordering::Relaxed).saturating_sub(self.used())
    }
}

struct Limited<L>(L, Arc<Descriptors>);

impl<L: Accept> Accept for Limited<L> {
    type Stream = Socket<L::Stream>;

    async fn accept(&self) -> io::Result<(Self::Stream, SocketAddr)> {
        // As on Linux, this fails even if no client is waiting.
        if self.1.free() == 0 {
            return Err(io::Error::other("too many open files"));
        }
        let (stream, peer) = self.0.accept().await?;
        Ok((Socket { stream, _descriptor: Arc::clone(&self.1.open) }, peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

pub(crate) struct Socket<S> {
    pub(crate) stream: S,
    pub(crate) _descriptor: Arc<()>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}

/// `/free` returns the number of files that its handler could open, and `/slow` takes five seconds.
fn start(net: &Net, limit: usize) -> anyhow::Result<(Running, Arc<Descriptors>)> {
    let host = net.host("api");
    let descriptors = Arc::new(Descriptors::new(limit));
    let listener = Limited(host.listen(80)?, Arc::clone(&descriptors));
    let server = Server::builder().idle_timeout(secs(600)).listen(&host, listener)?;

    let seen = Arc::clone(&descriptors);
    let rt = host.clone();
    let router = hello()
        .route("/free", get(async move || seen.free().to_string()))
        .route("/slow", get(move || rt.sleep(secs(5))));
    Ok((Running::start(&host, server, router), descriptors))
}

/// Opens connections that make one request each, ten per second.
async fn idle_clients<N: Network>(rt: &N, count: usize) -> io::Result<Vec<N::Stream>> {
    let mut streams = Vec::new();
    for _ in 0..count {
        let mut stream = rt.dial("api", 80).await?;
        stream.write_all(GET).await?;
        read_until(&mut stream, "hello").await;
        streams.push(stream);
        rt.sleep(millis(100)).await;
    }
    Ok(streams)
}

#[test]
fn idle_clients_leave_descriptors_for_handlers() {
    simulate(3, async |net| {
        let (_api, _) = start(&net, 64)?;
        let host = net.host("client");
        let _idle = idle_clients(&host, 64).await?;

        // The room remains while more clients arrive, and only as many as necessary are evicted.
        let clients = [(); 40].map(|()| Client::new(&host));
        for client in &clients {
            assert_eq!(fetch(client, Version::HTTP_11, "http://api/free").await?, "16");
        }
        Ok(())
    });
}

#[test]
fn a_passing_shortage_does_not_limit_the_server() {
    simulate(3, async |net| {
        let (_api, descriptors) = start(&net, 4)?;
        let host = net.host("client");
        let _idle = idle_clients(&host, 4).await?;
        descriptors.limit.store(1_000, Ordering::Relaxed);

        let start = host.now();
        let clients = [(); 20].map(|()| Client::new(&host));
        let call = |client| fetch(client, Version::HTTP_11, "http://api/slow");
        try_join_all(clients.iter().map(call)).await?;
        assert!(host.now() - start < secs(6), "{:?}", host.now() - start);

        drop(clients);
        host.sleep(secs(60)).await;
        let before = descriptors.used();
        let _idle = idle_clients(&host, 30).await?;
        assert_eq!(descriptors.used(), before + 30);
        Ok(())
    });
}
