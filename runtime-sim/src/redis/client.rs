use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures_io::{AsyncRead, AsyncWrite};
use mtaio_runtime::{DynRuntime, Instant, Runtime, RuntimeExt};

use super::session::Session;
use super::{Redis, Reply, groups, reply};

/// A client is disconnected if it has more than this many bytes of unread replies or commands.
const MOST_BUFFERED: usize = 32 << 20;

/// How often a server looks for expired keys, in milliseconds.
const EXPIRY_CYCLE: u64 = 100;

/// The connection of a client.
pub(super) struct Client<'a> {
    redis: &'a Redis,
    id: u64,
    /// Received bytes that don't form a complete command yet.
    input: Vec<u8>,
    /// Replies and pushes that were not sent yet.
    output: Vec<u8>,
    /// Whether the last command is blocked waiting for data.
    is_waiting: bool,
    /// The blocked command's timeout, after which it gets an empty reply.
    timer: Option<<DynRuntime as Runtime>::Sleep>,
    /// The next cycle in which a key that this client tracks may expire, and its timer.
    expiry: Option<(u64, <DynRuntime as Runtime>::Sleep)>,
}

impl<'a> Client<'a> {
    pub(super) fn new(redis: &'a Redis, address: Option<SocketAddr>) -> Self {
        let mut state = redis.lock();
        state.last_session += 1;
        let id = state.last_session;
        let address = address.map_or_else(|| format!("sim:{id}"), |address| address.to_string());
        state.sessions.insert(id, Session::new(address));
        Self {
            redis,
            id,
            input: Vec::new(),
            output: Vec::new(),
            is_waiting: false,
            timer: None,
            expiry: None,
        }
    }

    pub(super) fn poll<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let mut buf = [0; 4096];
        let mut has_ended = false;
        loop {
            self.execute_all(cx)?;
            self.expire_tracked(cx);
            let (is_killed, replaced) = self.take_pushes(cx.waker().clone());
            drop(replaced);
            if is_killed || self.output.len().max(self.input.len()) > MOST_BUFFERED {
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
            let mut is_blocked = false;
            while !self.output.is_empty() && !is_blocked {
                match Pin::new(&mut *stream).poll_write(cx, &self.output)? {
                    Poll::Ready(count) => drop(self.output.drain(..count)),
                    Poll::Pending => is_blocked = true,
                }
            }
            let _is_flushed = Pin::new(&mut *stream).poll_flush(cx)?;
            if has_ended {
                return if is_blocked { Poll::Pending } else { Poll::Ready(Ok(())) };
            }
            match Pin::new(&mut *stream).poll_read(cx, &mut buf)? {
                Poll::Ready(0) => has_ended = true,
                Poll::Ready(count) => self.input.extend_from_slice(&buf[..count]),
                Poll::Pending => return Poll::Pending,
            }
        }
    }

    /// Removes the tracked keys that have expired, so that they are reported even if no command
    /// touches them.
    fn expire_tracked(&mut self, cx: &mut Context<'_>) {
        let redis = self.redis;
        loop {
            let next = redis.lock().sessions.get(&self.id).and_then(Session::next_expiry);
            let cycle = next.and_then(|next| next.checked_next_multiple_of(EXPIRY_CYCLE));
            self.expiry.take_if(|(planned, _)| Some(*planned) != cycle);
            let Some(cycle) = cycle else { return };
            let (_, timer) = self.expiry.get_or_insert_with(|| {
                (cycle, redis.rt.sleep_until(Instant::ZERO + Duration::from_millis(cycle)))
            });
            if timer.as_mut().poll(cx).is_pending() {
                return;
            }

            self.expiry = None;
            let pop = || redis.lock().sessions.get_mut(&self.id)?.pop_expired(cycle);
            while let Some(key) = pop() {
                redis.execute(None, &[b"EXISTS", &key]);
            }
        }
    }

    /// Executes the received commands until one blocks.
    fn execute_all(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while self.poll_wait(cx).is_ready() {
            let Some((command, length)) = reply::parse(&self.input)? else { break };
            let words: Vec<&[u8]> = command.iter().map(|word| &self.input[word.clone()]).collect();
            if !words.is_empty() {
                let intercept = self.redis.lock().intercept.clone();
                let reply = intercept.and_then(|intercept| intercept(&words));
                if reply.is_none()
                    && Self::call_channels(self.redis, self.id, &words, &mut self.output)
                {
                    self.input.drain(..length);
                    continue;
                }
                let reply = reply.or_else(|| self.redis.execute(Some(self.id), &words));
                if reply.is_none() {
                    let millis = groups::waits(&words).filter(|millis| *millis > 0);
                    let timer =
                        millis.map(|millis| self.redis.rt.sleep(Duration::from_millis(millis)));
                    self.timer = timer;
                    self.is_waiting = true;
                }
                self.reply(reply);
            }
            self.input.drain(..length);
        }
        Ok(())
    }

    /// Executes a command about subscriptions, whose replies must stay in order with earlier messages. Returns `false` for
    /// any other command.
    fn call_channels(redis: &Redis, id: u64, command: &[&[u8]], output: &mut Vec<u8>) -> bool {
        let state = &mut *redis.lock();
        let Some(session) = state.sessions.get_mut(&id) else { return false };
        let is_executed = state.data.channels.call(id, session, command);
        if is_executed {
            output.append(&mut session.pushes);
        }
        is_executed
    }

    fn reply(&mut self, reply: Option<Reply>) {
        let state = self.redis.lock();
        let has_resp3 = state.sessions.get(&self.id).is_some_and(|one| one.has_resp3);
        drop(state);
        if let Some(reply) = reply {
            reply.write(has_resp3, &mut self.output);
        }
    }

    /// Waits until the last command has a reply, and moves the reply to the output.
    fn poll_wait(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if !self.is_waiting {
            return Poll::Ready(());
        }
        let has_reply = |redis: &Redis| {
            redis.lock().sessions.get(&self.id).is_none_or(|session| !session.is_waiting)
        };
        if !has_reply(self.redis) {
            let Some(timer) = &mut self.timer else { return Poll::Pending };
            ready!(timer.as_mut().poll(cx));
        }
        let mut state = self.redis.lock();
        state.waiting.retain(|waiting| waiting.client != self.id);
        let mut waker = None;
        if let Some(session) = state.sessions.get_mut(&self.id) {
            if session.is_waiting {
                waker = session.end_wait(&Reply::NullArray);
            }
            self.output.append(&mut session.pushes);
        }
        drop(state);
        drop(waker);
        self.timer = None;
        self.is_waiting = false;
        Poll::Ready(())
    }

    /// Moves the pushes to the output. Returns whether another client has killed this connection, and the previous
    /// waker.
    fn take_pushes(&mut self, waker: Waker) -> (bool, Option<Waker>) {
        let mut state = self.redis.lock();
        let Some(session) = state.sessions.get_mut(&self.id) else { return (true, Some(waker)) };
        self.output.append(&mut session.pushes);
        (session.is_killed, session.waker.replace(waker))
    }
}

impl Drop for Client<'_> {
    fn drop(&mut self) {
        let mut state = self.redis.lock();
        state.waiting.retain(|waiting| waiting.client != self.id);
        state.data.channels.leave_all(self.id);
        let session = state.sessions.remove(&self.id);
        drop(state);
        drop(session);
    }
}
