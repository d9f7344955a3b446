use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::try_join5;
use futures_util::io::{ReadHalf, WriteHalf};
use futures_util::task::AtomicWaker;
use futures_util::{AsyncReadExt, AsyncWriteExt, FutureExt};
use mtaio::time::timeout;
use mtaio_runtime::{Coop, Panic, Runtime, RuntimeExt};

use super::Link;
use super::handshake::{self, Greeting, Handshake, Identity};
use super::state::End;
use crate::protocol::error::ConnectionError;
use crate::protocol::reply::WrongServer;
use crate::protocol::resp::{Decoder, Frame, Garbage};
use crate::transport::connector::Io;

/// Protocol replies may be this large even if `max_size` is smaller.
const MIN_BULK_LIMIT: usize = 1 << 12;
/// The maximum size of a reply with several values. A single value may be larger.
const MAX_REPLY_SIZE: usize = 64 << 20;
/// The size of a read, in bytes.
const CHUNK: usize = 1 << 16;
/// The maximum capacity that the write buffer keeps between writes.
const MAX_IDLE_BUFFER: usize = 1 << 18;

/// How often to check whether the server has become a replica.
const ROLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The connection task: connects, performs the handshake, and serves calls until the connection is lost or the node
/// is dropped. It carries on with the next connection after a drain.
pub(super) async fn drive(mut driver: Driver) {
    loop {
        // The connector and its stream are user code and may panic.
        let run = AssertUnwindSafe(driver.run()).catch_unwind().await;
        let end = run.unwrap_or_else(|payload| {
            let panic = Panic::new(payload);
            End::Failed(ConnectionError::Panicked(panic.message().into()))
        });
        if !matches!(end, End::Drained) || driver.begin_next().is_err() {
            driver.end = end;
            return;
        }
    }
}

/// The task's state. Dropping it fails the pending calls.
pub(super) struct Driver {
    link: Arc<Link>,
    epoch: u64,
    task_waker: Arc<AtomicWaker>,
    end: End,
}

impl Driver {
    pub(super) const fn new(link: Arc<Link>, epoch: u64, task_waker: Arc<AtomicWaker>) -> Self {
        Self { link, epoch, task_waker, end: End::Failed(ConnectionError::Gone) }
    }

    /// Continues with the next connection.
    fn begin_next(&mut self) -> Result<(), End> {
        self.epoch = self.link.state.lock().begin_after(self.epoch)?;
        self.link.tracking.lost();
        Ok(())
    }

    /// Opens the connection and serves calls until it ends, or until a call closes it.
    async fn run(&self) -> End {
        let mut serving = pin!(self.serve());
        let guarded = poll_fn(|cx| {
            self.task_waker.register(cx.waker());
            self.link.state.lock().check(self.epoch)?;
            serving.as_mut().poll(cx)
        });
        match guarded.await {
            Ok(never) => match never {},
            Err(end) => end,
        }
    }

    async fn serve(&self) -> Result<Infallible, End> {
        let Link { rt, settings, tracking, .. } = &*self.link;
        let limit = settings.connect_timeout;
        let (stream, decoder, role) =
            timeout(rt, limit, self.open()).await.unwrap_or_else(|_elapsed| {
                let address = settings.endpoint.address().to_string();
                Err(ConnectionError::Slow { address, limit }.into())
            })?;
        // Changes made before this point were not reported, so clear the near caches before reading any reply.
        tracking.connected();
        let (reader, writer) = stream.split();
        let (read, write) = (self.read(reader, decoder), self.write(writer));
        let (watch, watch_role) = (self.watch(), self.watch_role(role));
        let all = try_join5(read, write, watch, watch_role, self.expire_untracked());
        all.await.map(|(never, ..)| never)
    }

    /// Opens the connection. Also returns the command that queries the server's role.
    async fn open(&self) -> Result<(Pin<Box<dyn Io>>, Decoder, Option<&'static [u8]>), End> {
        let Link { rt, settings, state, tracking, facts, is_replica, .. } = &*self.link;
        let orphan = state.lock().orphan.clone();
        let (stream, decoder, greeting) =
            self.link.handshake(&settings.tracked, orphan.as_ref()).await?;
        let (is_tracking, role) = (greeting.is_tracking, greeting.role);
        facts.forget_limit();
        is_replica.store(greeting.is_replica == Some(true), Ordering::Relaxed);
        state.lock().open(self.epoch, greeting, rt.now())?;
        tracking.set_reported(is_tracking);
        #[cfg(feature = "jobs")]
        if self.epoch > 1 {
            self.link.subscriptions.reconnect();
        }
        Ok((stream, decoder, role))
    }

    /// Moves off a replica once the connector reaches the primary. A read-only process would never see an error that
    /// reveals a failover.
    async fn watch_role(&self, question: Option<&'static [u8]>) -> Result<Infallible, End> {
        let Link { rt, settings, is_replica, .. } = &*self.link;
        let Some(question) = question else { return pending().await };
        loop {
            rt.sleep(ROLE_CHECK_INTERVAL).await;
            let Ok((role, _)) = self.link.ask(&[question], &mut None).await else { continue };
            let is_on_replica = handshake::is_replica(&role) == Some(true);
            is_replica.store(is_on_replica, Ordering::Relaxed);
            if is_on_replica {
                // Probe on a separate connection, because the connector may target the replica on purpose.
                let found =
                    timeout(rt, settings.connect_timeout, self.link.handshake(&[], None)).await;
                if matches!(found, Ok(Ok((.., greeting))) if greeting.is_replica == Some(false)) {
                    self.link.replace(self.epoch, WrongServer::Certain);
                }
            }
        }
    }

    /// Reads replies and passes them to the calls.
    async fn read(
        &self,
        mut stream: ReadHalf<Pin<Box<dyn Io>>>,
        mut decoder: Decoder,
    ) -> Result<Infallible, End> {
        let mut buffer = vec![0; CHUNK];
        loop {
            Coop::new().await;
            let count = stream.read(&mut buffer).await.map_err(ConnectionError::broken)?;
            if count == 0 {
                return Err(ConnectionError::Closed.into());
            }
            let mut replies = Vec::new();
            let decoded = self.decode(&mut decoder, &buffer[..count], &mut replies);
            // Replies before the invalid data are still delivered.
            self.deliver(replies)?;
            decoded.map_err(ConnectionError::garbage)?;
        }
    }

    fn decode(
        &self,
        decoder: &mut Decoder,
        mut input: &[u8],
        replies: &mut Vec<Frame>,
    ) -> Result<(), Garbage> {
        while let Some(frame) = decoder.decode(&mut input)? {
            match frame {
                // Invalidations are passed on before later replies.
                Frame::Push(push) => {
                    let keys = self.link.tracking.on_push(push)? as u64;
                    self.link.counters.invalidations.fetch_add(keys, Ordering::Relaxed);
                }
                reply => replies.push(reply),
            }
        }
        Ok(())
    }

    fn deliver(&self, replies: Vec<Frame>) -> Result<(), End> {
        if replies.is_empty() {
            return Ok(());
        }
        let (count, now) = (replies.len(), self.link.rt.now());
        let calls = self.link.state.lock().deliver(self.epoch, count, now)?;
        let is_asked_for = calls.len() == count;
        for (call, reply) in calls.into_iter().zip(replies) {
            call.complete(Ok((reply, self.epoch)));
        }
        if !is_asked_for {
            return Err(ConnectionError::Garbage("a reply that nobody asked for".into()).into());
        }
        Ok(())
    }

    /// Writes the queued commands.
    async fn write(&self, mut stream: WriteHalf<Pin<Box<dyn Io>>>) -> Result<Infallible, End> {
        let Link { rt, state, .. } = &*self.link;
        let mut commands = Vec::new();
        loop {
            // `task_waker` is woken when a command is queued.
            poll_fn(|_cx| state.lock().poll_queued(self.epoch)).await?;
            // Yield so that callers that just got a reply can add their next commands to this write.
            rt.yield_now().await;
            state.lock().take_queued(self.epoch, &mut commands, rt.now())?;
            stream.write_all(&commands).await.map_err(ConnectionError::broken)?;
            stream.flush().await.map_err(ConnectionError::broken)?;
            commands.clear();
            commands.shrink_to(MAX_IDLE_BUFFER);
        }
    }

    /// Closes the connection if no reply comes in time, and pings the server when it is idle.
    async fn watch(&self) -> Result<Infallible, End> {
        let Link { rt, settings, state, .. } = &*self.link;
        let next = || {
            let (since, is_reply_due) = state.lock().silence();
            let limit = if is_reply_due { settings.timeout } else { settings.keepalive };
            (since.saturating_add(limit), is_reply_due)
        };
        loop {
            let ((due, is_reply_due), now) = (next(), rt.now());
            if now < due {
                let mut timer = pin!(rt.sleep_until(due));
                // Commands and replies can move the deadline. If it moves later, the timer just fires early.
                let waiting = poll_fn(|cx| match next() {
                    (earlier, _) if earlier < due => Poll::Ready(()),
                    _ => timer.as_mut().poll(cx),
                });
                waiting.await;
            } else if is_reply_due {
                return Err(ConnectionError::Silent { limit: settings.timeout }.into());
            } else {
                state.lock().ping(self.epoch, now)?;
                // The ping is written when the task runs again.
                rt.yield_now().await;
            }
        }
    }

    /// Bounds the age of near-cache values when tracking is unavailable.
    async fn expire_untracked(&self) -> Result<Infallible, End> {
        let Link { rt, settings, tracking, .. } = &*self.link;
        if !tracking.is_on() || tracking.is_reported() {
            return pending().await;
        }
        loop {
            rt.sleep(settings.near_ttl).await;
            tracking.revalidate();
        }
    }
}

impl Link {
    /// Connects through the connector and performs the handshake.
    pub(super) async fn handshake(
        &self,
        tracked: &[Vec<u8>],
        orphan: Option<&Identity>,
    ) -> Result<(Pin<Box<dyn Io>>, Decoder, Greeting), ConnectionError> {
        let Self { settings, connector, counters, .. } = self;
        let address = settings.endpoint.address();
        let login = match &settings.login {
            None => settings.endpoint.login.clone(),
            Some(source) => Some(source.ask(address.clone()).await.map_err(|source| {
                ConnectionError::Login { address: address.to_string(), source }
            })?),
        };
        let connected = connector.connect(address.clone()).await;
        let mut stream = connected.map_err(|source| ConnectionError::Connect {
            address: address.to_string(),
            source: Arc::new(source),
        })?;
        counters.connections.fetch_add(1, Ordering::Relaxed);
        let largest = settings.max_size.max(MIN_BULK_LIMIT);
        let mut decoder = Decoder::new(largest, largest.max(MAX_REPLY_SIZE));
        let endpoint = &settings.endpoint;
        let handshake = Handshake { endpoint, login: login.as_ref(), tracked, orphan };
        let greeting = handshake.perform(&mut stream, &mut decoder).await?;
        Ok((stream, decoder, greeting))
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if let End::Failed(error) = &self.end {
            self.link.fail(self.epoch, error);
        }
    }
}

impl From<ConnectionError> for End {
    fn from(error: ConnectionError) -> Self {
        Self::Failed(error)
    }
}
