//! A connection that is opened in the background, and waits for the next request that needs one.
//!
//! hyper-util's pool only connects on behalf of a request, and drops the connect along with it.

use std::future::pending;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_io::{AsyncRead, AsyncWrite};
use futures_util::future::BoxFuture;
use mtaio::CancellationToken;
use mtaio_runtime::{DynNetwork, Instant, Runtime, RuntimeExt, Task};
use parking_lot::Mutex;

use super::idle_task::IdleTask;
use crate::rt::Transport;

/// The most that a server may send before the client's first byte. HTTP/2 settings need far less.
const MAX_GREETING: usize = 1024;

/// A host that takes longer to connect is no better than the one that a request is waiting for.
const FAST_CONNECT: Duration = Duration::from_secs(3);

/// A connect in progress.
pub(super) type Opening = BoxFuture<'static, io::Result<Link>>;

/// An open connection on which no request has been sent.
pub(super) struct Link {
    pub(super) stream: Box<dyn Transport>,
    pub(super) negotiated_http2: bool,
    pub(super) connect_time: Duration,
}

/// At most one spare connection to a host. Dropping it closes the connection, or ends its connect.
pub(super) struct Spare {
    rt: DynNetwork,
    idle_timeout: Duration,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    link: Option<Link>,
    /// Cancelled when the latest background connect has ended.
    opened: Option<CancellationToken>,
    /// Runs that connect, and closes its connection if nobody takes it.
    task: Option<Task<()>>,
    /// When the latest connect of any kind ended, if it succeeded and was fast.
    connected_at: Option<Instant>,
}

impl Spare {
    pub(super) fn new(rt: &DynNetwork, idle_timeout: Duration) -> Self {
        Self { rt: rt.clone(), idle_timeout, state: Arc::default() }
    }

    /// Records how a request's connect has ended.
    pub(super) fn record(&self, link: Option<&Link>) {
        let connected_at = link.filter(|link| link.is_fast()).map(|_| self.rt.now());
        self.state.lock().connected_at = connected_at;
    }

    /// Whether the latest connect was a fast success, and ended no earlier than `since`.
    pub(super) fn has_connected_fast(&self, since: Instant) -> bool {
        self.state.lock().connected_at.is_some_and(|time| time >= since)
    }

    /// Runs `opening` in `task`, unless another connect is running in the background. The returned
    /// future waits for either. Cancelling `shed` ends the connect, or closes its connection if no
    /// request has taken it.
    pub(super) fn open(
        &self,
        task: IdleTask,
        opening: Opening,
        shed: CancellationToken,
    ) -> impl Future<Output = ()> + use<> {
        let mut state = self.state.lock();
        if let Some(running) = state.opened.as_ref().filter(|opened| !opened.is_cancelled()) {
            return running.cancelled();
        }
        let opened = state.opened.insert(CancellationToken::new()).clone();
        let earlier = state.task.take();
        drop(state);
        drop(earlier);

        let (rt, idle_timeout) = (self.rt.clone(), self.idle_timeout);
        let state = Arc::downgrade(&self.state);
        let guard = opened.clone().drop_guard();
        let task = task.run(async move {
            let link = shed.run_until_cancelled(opening).await.and_then(Result::ok);
            let is_connected = link.is_some();
            let connected_at = link.as_ref().filter(|link| link.is_fast()).map(|_| rt.now());
            if let Some(state) = state.upgrade() {
                state.lock().connected_at = connected_at;
            }
            replace_link(&state, link);
            drop(guard);

            if is_connected {
                shed.run_until_cancelled(rt.sleep(idle_timeout)).await;
                replace_link(&state, None);
            }
        });
        let _earlier = self.state.lock().task.replace(task);
        opened.cancelled()
    }

    /// Takes the connection, once its connect has ended. Never completes if there is none.
    pub(super) async fn take(&self) -> Link {
        let opened = self.state.lock().opened.clone();
        if let Some(link) = self.try_take() {
            return link;
        }

        let Some(opened) = opened else { return pending().await };
        opened.cancelled().await;
        match self.try_take() {
            Some(link) => link,
            None => pending().await,
        }
    }

    /// Waits for the connect, and returns how long it took. `None` if no connection is ready then.
    pub(super) async fn connect_time(&self) -> Option<Duration> {
        let opened = self.state.lock().opened.clone()?;
        opened.cancelled().await;
        self.state.lock().link.as_ref().map(|link| link.connect_time)
    }

    pub(super) fn is_opening(&self) -> bool {
        self.state.lock().opened.as_ref().is_some_and(|opened| !opened.is_cancelled())
    }

    pub(super) fn has_link(&self) -> bool {
        self.state.lock().link.is_some()
    }

    /// Takes the connection if it is ready, and still open.
    pub(super) fn try_take(&self) -> Option<Link> {
        let link = self.state.lock().link.take();
        link?.unless_closed()
    }
}

fn replace_link(state: &Weak<Mutex<State>>, link: Option<Link>) {
    let Some(state) = state.upgrade() else { return };
    let _earlier = std::mem::replace(&mut state.lock().link, link);
}

impl Link {
    fn is_fast(&self) -> bool {
        self.connect_time < FAST_CONNECT
    }

    /// Returns `None` if the server has closed the connection. On HTTP/2, hyper would only notice
    /// after it has sent a request, which then couldn't be resent.
    pub(super) fn unless_closed(mut self) -> Option<Self> {
        let mut cx = Context::from_waker(Waker::noop());
        let mut greeting = [0; MAX_GREETING];
        let mut length = 0;
        while let Poll::Ready(read) =
            Pin::new(&mut self.stream).poll_read(&mut cx, &mut greeting[length..])
        {
            length += read.ok().filter(|&read| read > 0 && length + read < MAX_GREETING)?;
        }

        if length > 0 {
            let greeting = Bytes::copy_from_slice(&greeting[..length]);
            self.stream = Box::new(Rewound { greeting, stream: self.stream });
        }
        Some(self)
    }
}

/// A stream whose first bytes have been read, and are returned again.
struct Rewound {
    greeting: Bytes,
    stream: Box<dyn Transport>,
}

impl AsyncRead for Rewound {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        if self.greeting.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let length = buf.len().min(self.greeting.len());
        self.greeting.copy_to_slice(&mut buf[..length]);
        Poll::Ready(Ok(length))
    }
}

impl AsyncWrite for Rewound {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}
