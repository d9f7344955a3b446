//! Writes the HTTP/2 connection preface ahead of hyper's handshake.
//!
//! One request runs that handshake while hyper-util makes the others wait, so it must finish in a
//! single poll. The preface is all that it could wait for. A connection that TLS negotiates needs
//! no help, because rustls buffers the write.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_io::{AsyncRead, AsyncWrite};

use crate::http2::PREFACE;
use crate::rt::Transport;

/// Writes the preface, and returns a stream on which hyper's own write of it gets the same result.
pub(super) async fn write_early(mut stream: Box<dyn Transport>) -> Box<dyn Transport> {
    let error = write_all(&mut stream, PREFACE).await.err();
    Box::new(Prefaced { stream, to_skip: PREFACE.len(), error })
}

async fn write_all(stream: &mut Box<dyn Transport>, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match poll_fn(|cx| Pin::new(&mut *stream).poll_write(cx, bytes)).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => bytes = &bytes[count..],
        }
    }
    Ok(())
}

struct Prefaced {
    stream: Box<dyn Transport>,
    to_skip: usize,
    error: Option<io::Error>,
}

impl Prefaced {
    fn skip(&mut self, length: usize) -> io::Result<usize> {
        let count = length.min(self.to_skip);
        self.to_skip -= count;
        self.error.take().map_or(Ok(count), Err)
    }
}

impl AsyncRead for Prefaced {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Prefaced {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.to_skip > 0 {
            return Poll::Ready(self.skip(buf.len()));
        }
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.to_skip > 0 {
            return Poll::Ready(self.skip(bufs.iter().map(|buf| buf.len()).sum()));
        }
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}
