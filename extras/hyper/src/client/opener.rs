//! Opens the one connection that all requests of an HTTP/2-only pool share.
//!
//! hyper-util would let the first request connect while the others wait. If that request isn't
//! polled, as in a `buffered` stream during the loop's body, they would wait forever. So this
//! pool's connector never waits: it hands over a connection that is ready, or fails. The request
//! then waits here for a task to connect, and starts over.
//!
//! The task never holds a request. So a request only gets its connection while it is polled, and
//! dropping it before then proves that it is unsent.

use std::io;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::poll_immediate;
use mtaio::CancellationToken;
use mtaio_runtime::{Instant, JoinError, Runtime, RuntimeExt};
use parking_lot::Mutex;
use tracing::Instrument;

use super::connector::{Opened, Route};
use super::failure::Failure;
use super::preface;

/// If a connection has waited this long for a request to be polled, the server may have closed it.
const STALE_AFTER: Duration = Duration::from_millis(10);

/// How many of one request's connections are checked for that. Without a limit, a request that is
/// rarely polled would never fail on a server that closes every connection.
const MAX_CHECKS: u32 = 2;

pub(super) struct Opener {
    route: Arc<Route>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Weak, so that an unused connection closes once its requests have left.
    latest: Weak<Connect>,
    /// How many connections have been taken.
    handovers: u64,
}

/// One connect. If it is cancelled, it ends with neither a connection nor a failure.
#[derive(Default)]
struct Connect {
    ended: CancellationToken,
    ready: Mutex<Option<Ready>>,
    failure: OnceLock<Failure>,
}

struct Ready {
    opened: Opened,
    stale_at: Option<Instant>,
}

impl Opener {
    pub(super) fn new(route: &Arc<Route>) -> Self {
        Self { route: Arc::clone(route), state: Mutex::default() }
    }

    /// Takes the connection that is ready, if there is one.
    pub(super) fn take(&self) -> Option<Opened> {
        let mut state = self.state.lock();
        let connect = state.latest.upgrade()?;
        let ready = connect.ready.lock().take();
        state.handovers += u64::from(ready.is_some());
        drop(state);

        let Ready { opened, stale_at } = ready?;
        if stale_at.is_some_and(|time| time <= self.route.rt().now()) {
            return opened.unless_closing();
        }
        Some(opened)
    }

    pub(super) const fn waiter(&self) -> Waiter<'_> {
        Waiter { opener: self, connect: None, seen_handovers: 0, own_connects: 0 }
    }
}

/// One request's view of the opener.
pub(super) struct Waiter<'a> {
    opener: &'a Opener,
    /// Keeps the connection that it has waited for, until the connector takes it.
    connect: Option<Arc<Connect>>,
    seen_handovers: u64,
    own_connects: u32,
}

pub(super) enum ConnectError {
    /// This request started the connect.
    Own(io::Error),
    Shared(Failure),
}

enum Step {
    Join(Arc<Connect>),
    Start(Arc<Connect>),
    /// Another thread may have filled the pool since the request found it empty.
    Recheck,
}

impl Waiter<'_> {
    /// Waits until a request that has found no connection should start over.
    pub(super) async fn wait(&mut self) -> Result<(), ConnectError> {
        match self.next_step() {
            Step::Join(connect) => {
                let connect = self.connect.insert(connect);
                connect.ended.cancelled().await;
                connect.failure.get().cloned().map(ConnectError::Shared).map_or(Ok(()), Err)
            }
            Step::Start(connect) => self.start(connect).await.map_err(ConnectError::Own),
            Step::Recheck => Ok(()),
        }
    }

    fn next_step(&mut self) -> Step {
        let mut state = self.opener.state.lock();
        if let Some(connect) = state.latest.upgrade().filter(|connect| connect.can_serve()) {
            return Step::Join(connect);
        }
        if self.seen_handovers != state.handovers {
            self.seen_handovers = state.handovers;
            return Step::Recheck;
        }

        let connect = Arc::default();
        state.latest = Arc::downgrade(&connect);
        Step::Start(connect)
    }

    /// The connect belongs to this request, and is cancelled with it, unless the route continues it
    /// in the background. The next request starts another, rather than wait out one that hangs.
    async fn start(&mut self, connect: Arc<Connect>) -> io::Result<()> {
        let route = &self.opener.route;
        let ended = connect.ended.cancelled();
        self.connect = Some(Arc::clone(&connect));
        self.own_connects += 1;

        // The user's connector is called in the request's task, as it is for HTTP/1.1.
        let is_checked = self.own_connects <= MAX_CHECKS;
        let mut running = Box::pin(connect.run(Arc::clone(route), is_checked));
        if let Some(result) = poll_immediate(&mut running).await {
            return result;
        }

        // Wait for the token first, to be woken before the requests that came later.
        let task = route.rt().spawn_named("http2-connect", running.in_current_span());
        ended.await;
        match task.await {
            Ok(result) => result,
            Err(JoinError::Panicked(panic)) => panic.resume(),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

impl Connect {
    fn can_serve(&self) -> bool {
        !self.ended.is_cancelled() || self.ready.lock().is_some()
    }

    async fn run(self: Arc<Self>, route: Arc<Route>, is_checked: bool) -> io::Result<()> {
        let _guard = self.ended.clone().drop_guard();
        let mut opened = route.open().await.inspect_err(|error| {
            let _ = self.failure.set(Failure::of(error));
        })?;
        opened.link.stream = preface::write_early(opened.link.stream).await;

        let stale_at = is_checked.then(|| route.rt().now().saturating_add(STALE_AFTER));
        *self.ready.lock() = Some(Ready { opened, stale_at });
        Ok(())
    }
}
