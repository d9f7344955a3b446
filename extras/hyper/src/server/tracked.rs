//! Wrappers that report to a connection's [`Activity`].

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Buf;
use futures_io::{AsyncRead, AsyncWrite};
use http_body::{Body, Frame, SizeHint};
use mtaio_runtime::Instant;
use pin_project_lite::pin_project;

use super::activity::{Activity, InFlight, Mode, Protocol, Unsent};
use crate::http2::{PREFACE, WatchedStream};

pub(super) struct TrackedStream {
    stream: WatchedStream,
    activity: Arc<Activity>,
    delivered_by: Instant,
    is_write_blocked: bool,
    is_lingering: bool,
    /// How much of the HTTP/2 preface has arrived. `None` once hyper has seen the first bytes.
    held_back: Option<usize>,
}

impl TrackedStream {
    pub(super) fn new(stream: WatchedStream, activity: &Arc<Activity>) -> Self {
        Self {
            stream,
            activity: Arc::clone(activity),
            delivered_by: Instant::ZERO,
            is_write_blocked: false,
            is_lingering: false,
            held_back: Some(0),
        }
    }

    fn track_read(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let count = ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        if count > 0 {
            self.activity.on_read();
            self.track_delivery();
        }
        Poll::Ready(Ok(count))
    }

    fn track_write<T>(&mut self, poll: Poll<T>) -> Poll<T> {
        if self.is_write_blocked != poll.is_pending() {
            self.is_write_blocked = poll.is_pending();
            self.activity.set_write_blocked(self.is_write_blocked);
        }
        self.track_delivery();
        poll
    }

    fn track_delivery(&mut self) {
        if self.delivered_by != self.stream.delivered_by() {
            self.delivered_by = self.stream.delivered_by();
            self.activity.set_delivered_by(self.delivered_by);
        }
    }

    /// Discards input until the client closes its side, or the watchdog drops the connection.
    ///
    /// An HTTP/2 client keeps sending control frames. A closed socket would answer them with a reset, and the
    /// client would lose the responses that it hasn't read yet.
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut discarded = [0; 1024];
        match ready!(Pin::new(&mut self.stream).poll_read(cx, &mut discarded)) {
            Ok(0) | Err(_) => Poll::Ready(()),
            Ok(_) => {
                self.track_delivery();
                // Yields, so that the watchdog runs even if the input never stops.
                cx.waker().wake_by_ref();
                Poll::Pending
            }
        }
    }
}

impl AsyncRead for TrackedStream {
    /// Returns the HTTP/2 preface in one piece, because hyper-util 0.1.23 takes a partial one for
    /// a malformed HTTP/1.1 request. hyper's first buffer has room for all of it.
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        while let Some(held) = self.held_back {
            let length = held + ready!(self.track_read(cx, &mut buf[held..]))?;
            buf[..held].copy_from_slice(&PREFACE[..held]);

            let is_partial = length < PREFACE.len() && PREFACE.starts_with(&buf[..length]);
            self.held_back = (is_partial && length > held).then_some(length);
            if self.held_back.is_none() {
                return Poll::Ready(Ok(length));
            }
        }
        self.track_read(cx, buf)
    }
}

impl AsyncWrite for TrackedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.track_write(poll)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.track_write(poll)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_flush(cx);
        self.track_write(poll)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_lingering {
            let poll = Pin::new(&mut self.stream).poll_close(cx);
            ready!(self.track_write(poll))?;
            if self.activity.protocol() != Protocol::Http2 {
                return Poll::Ready(Ok(()));
            }
            self.is_lingering = true;
            self.activity.set_mode(Mode::Closing);
        }
        self.poll_linger(cx).map(Ok)
    }
}

pin_project! {
    /// A response body that keeps its request in flight. It is empty if the service failed.
    pub(super) struct TrackedBody<B> {
        #[pin]
        body: Option<B>,
        request: InFlight,
    }
}

impl<B> TrackedBody<B> {
    pub(super) const fn new(body: Option<B>, request: InFlight) -> Self {
        Self { body, request }
    }
}

impl<B: Body> Body for TrackedBody<B> {
    type Data = TrackedChunk<B::Data>;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, B::Error>>> {
        let this = self.project();
        let Some(body) = this.body.as_pin_mut() else { return Poll::Ready(None) };
        let poll = body.poll_frame(cx);
        if poll.is_pending() {
            this.request.on_body_pending();
        }
        let track = |data: B::Data| TrackedChunk { unsent: this.request.on_chunk(), data };
        poll.map_ok(|frame| frame.map_data(track))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(B::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), B::size_hint)
    }
}

pub(super) struct TrackedChunk<D> {
    data: D,
    unsent: Unsent,
}

impl<D: Buf> Buf for TrackedChunk<D> {
    fn remaining(&self) -> usize {
        self.data.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.data.chunk()
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        self.data.chunks_vectored(slices)
    }

    fn advance(&mut self, count: usize) {
        self.data.advance(count);
        if count > 0 && self.data.has_remaining() {
            self.unsent.on_partly_sent();
        }
    }
}
