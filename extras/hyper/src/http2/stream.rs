use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use futures_io::{AsyncRead, AsyncWrite};
use futures_util::FutureExt;
use mtaio::__private::grace_after_stall;
use mtaio_runtime::{DynRuntime, Instant, Runtime};

use super::frames::{Frame, Frames, NotHttp2};
use super::liveness::Liveness;
use super::{Http2Settings, StreamIds, receipts};
use crate::rt::Transport;

/// A connection that fails if its HTTP/2 peer stops responding to pings. It leaves HTTP/1.1 alone.
pub(crate) struct WatchedStream {
    stream: Box<dyn Transport>,
    /// `None` once the connection has turned out not to be HTTP/2.
    watch: Option<Watch>,
}

struct Watch {
    rt: DynRuntime,
    incoming: Frames,
    outgoing: Frames,
    liveness: Liveness,
    /// Tells a client's pool to stop using the connection. `None` on a server, and once it has been set.
    is_suspect: Option<Arc<AtomicBool>>,
    /// `None` on a server.
    ids: Option<StreamIds>,
    /// What is left to write of a request for a receipt. `None` on a client.
    unwritten_ping: Option<&'static [u8]>,
    /// The timer and its deadline. It is replaced only for an earlier deadline, or after it has fired.
    timer: Option<(<DynRuntime as Runtime>::Sleep, Instant)>,
    /// The end of the last [`grace_after_stall`]. `None` on a client, which grants none.
    spared_until: Option<Instant>,
}

impl WatchedStream {
    /// Sets `is_suspect` if the server sends nothing for the ping timeout after a request, or while the socket is full.
    pub(crate) fn client(
        rt: &impl Runtime,
        stream: Box<dyn Transport>,
        settings: Http2Settings,
        is_suspect: Arc<AtomicBool>,
        ids: StreamIds,
    ) -> Self {
        let watch = Watch::new(rt, Frames::of_server(), Frames::of_client(), settings);
        Self {
            stream,
            watch: Some(Watch { is_suspect: Some(is_suspect), ids: Some(ids), ..watch }),
        }
    }

    pub(crate) fn server(
        rt: &impl Runtime,
        stream: Box<dyn Transport>,
        settings: Http2Settings,
    ) -> Self {
        let watch = Watch::new(rt, Frames::of_client(), Frames::of_server(), settings);
        let spared_until = Some(Instant::ZERO);
        Self { stream, watch: Some(Watch { unwritten_ping: Some(&[]), spared_until, ..watch }) }
    }

    /// When the HTTP/2 data written so far should have reached the peer.
    pub(crate) fn delivered_by(&self) -> Instant {
        self.watch.as_ref().map_or(Instant::ZERO, |watch| watch.liveness.delivered_by())
    }

    /// Writes the request for a receipt if `bytes` start with the frame that it has to precede.
    /// Returns how many of `bytes` may follow, if not all of them.
    fn poll_request_receipt(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<Option<usize>>> {
        let Some(watch) = &mut self.watch else { return Poll::Ready(Ok(None)) };
        let Some(mut ping) = watch.unwritten_ping else { return Poll::Ready(Ok(None)) };
        if watch.liveness.needs_receipt() {
            let position = receipts::position(&watch.outgoing, bytes);
            if position != Some(0) {
                return Poll::Ready(Ok(position));
            }
            watch.liveness.on_receipt_requested(watch.rt.now());
            ping = receipts::PING;
        }

        loop {
            watch.unwritten_ping = Some(ping);
            if ping.is_empty() {
                return Poll::Ready(Ok(None));
            }
            let poll = Pin::new(&mut self.stream).poll_write(cx, ping);
            watch.set_write_blocked(poll.is_pending());
            if poll.is_pending() {
                watch.check_deadlines(cx)?;
            }
            match ready!(poll)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => ping = &ping[count..],
            }
        }
    }

    fn after_write(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
        poll: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let Some(watch) = &mut self.watch else { return poll };
        watch.set_write_blocked(poll.is_pending());
        match poll {
            Poll::Pending => watch.check_deadlines(cx)?,
            Poll::Ready(Ok(count)) if watch.on_written(bufs, count).is_err() => self.watch = None,
            Poll::Ready(_) => {}
        }
        poll
    }
}

impl Watch {
    fn new(rt: &impl Runtime, incoming: Frames, outgoing: Frames, settings: Http2Settings) -> Self {
        Self {
            rt: DynRuntime::new(rt),
            incoming,
            outgoing,
            liveness: Liveness::new(settings),
            is_suspect: None,
            ids: None,
            unwritten_ping: None,
            timer: None,
            spared_until: None,
        }
    }

    fn on_read(&mut self, bytes: &mut [u8]) -> Result<(), NotHttp2> {
        let now = self.rt.now();
        self.liveness.on_read(now);

        let mut receipt_ends = Vec::new();
        self.incoming.scan(bytes, |frame, header_end| {
            if let (Frame::GoAway { last_stream }, Some(ids)) = (frame, &self.ids) {
                ids.on_go_away(last_stream);
            }
            if matches!(frame, Frame::PingAck) && self.liveness.awaits_receipt() {
                receipt_ends.push(header_end);
            }
            self.liveness.on_frame_received(frame, now);
        })?;

        for header_end in receipt_ends {
            receipts::hide(bytes, header_end);
        }
        Ok(())
    }

    fn on_written(&mut self, bufs: &[IoSlice<'_>], mut count: usize) -> Result<(), NotHttp2> {
        let now = self.rt.now();
        for buf in bufs {
            let written = &buf[..count.min(buf.len())];
            count -= written.len();
            self.outgoing.scan(written, |frame, _| self.liveness.on_frame_sent(frame, now))?;
        }
        Ok(())
    }

    fn set_write_blocked(&mut self, is_blocked: bool) {
        if is_blocked != self.liveness.is_write_blocked() {
            self.liveness.set_write_blocked(is_blocked, self.rt.now());
        }
    }

    /// Fails if the peer is dead. Otherwise, wakes the task in time for the next deadline.
    fn check_deadlines(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let is_silent =
            self.is_suspect.is_some() && self.has_passed(cx, self.liveness.suspect_at());
        if let Some(is_suspect) = self.is_suspect.take_if(|_| is_silent) {
            is_suspect.store(true, Ordering::Relaxed);
        }
        if self.is_dead(cx) {
            let message = "the peer did not acknowledge an HTTP/2 ping";
            return Err(io::Error::new(io::ErrorKind::TimedOut, message));
        }
        Ok(())
    }

    /// After a stall, a server waits once more, because the acknowledgement may be in its socket.
    fn is_dead(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(dead_at) = self.liveness.dead_at() else { return false };
        let Some(spared_until) = self.spared_until else {
            return self.has_passed(cx, Some(dead_at));
        };

        if spared_until <= dead_at {
            if !self.has_passed(cx, Some(dead_at)) {
                return false;
            }
            let now = self.rt.now();
            let Some(grace) = grace_after_stall(now - dead_at) else { return true };
            self.spared_until = Some(now + grace);
        }
        self.has_passed(cx, self.spared_until)
    }

    fn has_passed(&mut self, cx: &mut Context<'_>, deadline: Option<Instant>) -> bool {
        let Some(deadline) = deadline else { return false };
        loop {
            self.timer.take_if(|(_, armed_for)| deadline < *armed_for);
            let (timer, armed_for) =
                self.timer.get_or_insert_with(|| (self.rt.sleep_until(deadline), deadline));
            if timer.poll_unpin(cx).is_pending() {
                return false;
            }
            let has_passed = deadline == *armed_for;
            self.timer = None;
            if has_passed {
                return true;
            }
        }
    }
}

impl AsyncRead for WatchedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_read(cx, buf);
        let Some(watch) = &mut self.watch else { return poll };
        match poll {
            Poll::Pending => watch.check_deadlines(cx)?,
            Poll::Ready(Ok(count)) if watch.on_read(&mut buf[..count]).is_err() => {
                self.watch = None;
            }
            Poll::Ready(_) => {}
        }
        poll
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let limit = ready!(self.poll_request_receipt(cx, buf))?;
        let buf = &buf[..limit.unwrap_or(buf.len())];
        let poll = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.after_write(cx, &[IoSlice::new(buf)], poll)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // h2 puts all frame headers into the first slice. Only one payload can follow it.
        let first = bufs.first().map_or(&[][..], |first| first);
        if let Some(limit) = ready!(self.poll_request_receipt(cx, first))? {
            return self.poll_write(cx, &first[..limit]);
        }
        let poll = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.after_write(cx, bufs, poll)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_flush(cx);
        if let Some(watch) = &mut self.watch {
            watch.set_write_blocked(poll.is_pending());
            // The frames just written may have started a deadline.
            watch.check_deadlines(cx)?;
        }
        poll
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}
