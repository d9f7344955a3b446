//! The simulated Redis, with failures that a test can enable.

use std::io;
use std::mem;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Waker, ready};

use futures_util::{AsyncRead, AsyncWrite};
use mtaio_redis::{Address, Connector, Endpoint, RedisBuilder, RedisNode};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use mtaio_sim::net::{Connection, Link, Listener, Net};
use mtaio_sim::redis::{Redis, Reply};

#[derive(Clone)]
pub(crate) struct Peer {
    rt: Sim,
    net: Net,
    listener: Arc<Listener>,
    redis: Redis,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(crate) struct State {
    mood: Mood,
    /// All connections so far.
    lines: Vec<Weak<Mutex<Line>>>,
    /// The password of a server without RESP3.
    pub(crate) password: Option<&'static str>,
    /// A server without RESP3, which rejects `HELLO` like Redis 5.
    pub(crate) is_old: bool,
    /// Requires authentication before it reports an unknown command, like Valkey.
    pub(crate) hides_commands: bool,
    /// The user has no permission for `CLIENT TRACKING`.
    pub(crate) refuses_tracking: bool,
    /// Reports that it is a replica. Only applies to an old server.
    pub(crate) is_replica: bool,
    /// The error reply to all writes.
    pub(crate) refuses_writes: Option<&'static str>,
    /// The reply to all reads and writes.
    pub(crate) answers_all: Option<Reply>,
}

/// The condition of the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mood {
    #[default]
    Well,
    /// Reads nothing until it is healthy again.
    Stuck,
    /// Replies in another protocol.
    Senseless,
    /// Echoes every command.
    Echo,
    /// Refuses connections.
    Gone,
}

impl Peer {
    pub(crate) fn new(rt: &Sim) -> Self {
        let (net, redis, state) = (Net::new(rt), Redis::new(rt), Arc::<Mutex<State>>::default());
        // Writes often block, and reads and writes are often partial.
        net.set_all_links(Link::new().buffer(200).partial_io(0.3));
        let listener = Arc::new(net.host("peer").listen(1).unwrap());
        let replies = Arc::clone(&state);
        redis.intercept(move |command| replies.lock().unwrap().reply(command));
        Self { rt: rt.clone(), net, listener, redis, state }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn builder(&self) -> RedisBuilder {
        RedisNode::builder(Endpoint::new("peer", 1))
    }

    pub(crate) fn build(&self, builder: RedisBuilder) -> RedisNode {
        builder.build(&self.rt, self.connector()).unwrap()
    }

    /// A node with the default settings.
    pub(crate) fn node(&self) -> RedisNode {
        self.build(self.builder())
    }

    pub(crate) fn connector(&self) -> impl Connector + Clone + use<> {
        let peer = self.clone();
        async move |_to: Address| peer.accept().await
    }

    pub(crate) async fn accept(&self) -> io::Result<Connection> {
        if self.lock().mood == Mood::Gone {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let client = self.net.host("client").connect("peer:1").await?;
        let tap = Tap::new(self.listener.accept().await?.0, self.lock().mood);
        self.lock().lines.push(Arc::downgrade(&tap.0));
        let redis = self.redis.clone();
        let serving = async move { drop(redis.serve(tap).await) };
        self.net.host("peer").spawn_named("peer", serving).detach();
        Ok(client)
    }

    /// The number of connections so far.
    pub(crate) fn connections(&self) -> usize {
        self.lock().lines.len()
    }

    /// A connection, for as long as the server keeps it open.
    pub(crate) fn line(&self, number: usize) -> Weak<Mutex<Line>> {
        Weak::clone(&self.lock().lines[number])
    }

    pub(crate) fn set_mood(&self, mood: Mood) {
        self.lock().mood = mood;
        self.change_all(|line| line.mood = mood);
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        match self.redis.call(&[b"GET", key]) {
            Reply::Bulk(value) => Some(value),
            _ => None,
        }
    }

    /// Writes as another client.
    pub(crate) fn insert(&self, key: &[u8], value: &[u8]) {
        self.redis.call(&[b"SET", key, value]);
    }

    pub(crate) fn copy_to(&self, other: &Self) {
        let Reply::Array(found) = self.redis.call(&[b"SCAN", b"0"]) else {
            panic!("expected an array of keys")
        };
        let Reply::Array(keys) = &found[1] else { panic!("expected an array of keys") };
        for key in keys {
            if let Reply::Bulk(key) = key
                && let Some(value) = self.get(key)
            {
                other.insert(key, &value);
            }
        }
    }

    /// Clears the database as another client.
    pub(crate) fn flush(&self) {
        self.redis.call(&[b"FLUSHDB"]);
    }

    /// Cuts all connections. Data in transit may be lost.
    pub(crate) fn cut(&self, loses_what_is_on_its_way: bool) {
        self.change_all(|line| {
            line.is_cut = true;
            if loses_what_is_on_its_way {
                line.connection.reset();
            }
        });
    }

    /// Sends unsolicited data on all connections.
    pub(crate) fn say(&self, bytes: &[u8]) {
        self.change_all(|line| line.unsent.extend_from_slice(bytes));
    }

    fn change_all(&self, change: impl Fn(&mut Line)) {
        for line in self.lock().lines.iter().filter_map(Weak::upgrade) {
            let mut line = line.lock().unwrap();
            change(&mut line);
            line.waker.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl State {
    /// The reply to a command, if the server does not execute it.
    fn reply(&self, command: &[&[u8]]) -> Option<Reply> {
        let is_write = matches!(command[0], b"SET" | b"UNLINK" | b"EVAL");
        if let Some(refusal) = self.refuses_writes.filter(|_| is_write) {
            return Some(Reply::Error(refusal.into()));
        }
        if self.answers_all.is_some() && (is_write || command[0] == b"GET") {
            return self.answers_all.clone();
        }
        let error = match command {
            [b"ROLE"] if self.is_replica => {
                return Some(Reply::Array(vec![Reply::Bulk(b"slave".into())]));
            }
            [b"ROLE"] => return Some(Reply::Array(vec![Reply::Bulk(b"master".into())])),
            [b"HELLO", ..] if self.is_old && self.hides_commands => {
                "NOAUTH Authentication required."
            }
            [b"HELLO", arguments @ ..] if self.is_old => {
                let told: Vec<_> =
                    arguments.iter().map(|word| format!("`{}`, ", word.escape_ascii())).collect();
                // The echoed arguments are truncated to this length.
                let told: String = told.concat().chars().take(128).collect();
                let text = format!("ERR unknown command `HELLO`, with args beginning with: {told}");
                return Some(Reply::Error(text));
            }
            [b"AUTH", .., given]
                if self.password.is_some_and(|known| known.as_bytes() == *given) =>
            {
                return Some(Reply::Status("OK"));
            }
            [b"AUTH", ..] => "WRONGPASS invalid username-password pair",
            [b"CLIENT", b"TRACKING", ..] if self.is_old || self.refuses_tracking => {
                "NOPERM User app has no permissions to run the 'client|tracking' command"
            }
            _ => return None,
        };
        Some(Reply::Error(error.into()))
    }
}

/// The server's side of a connection.
struct Tap(Arc<Mutex<Line>>);

pub(crate) struct Line {
    connection: Connection,
    mood: Mood,
    is_cut: bool,
    /// The bytes that the server has read since it last wrote.
    read: Vec<u8>,
    unsent: Vec<u8>,
    /// Wakes the server.
    waker: Option<Waker>,
}

impl Tap {
    fn new(connection: Connection, mood: Mood) -> Self {
        let (read, unsent) = (Vec::new(), Vec::new());
        let line = Line { connection, mood, is_cut: false, read, unsent, waker: None };
        Self(Arc::new(Mutex::new(line)))
    }

    fn lock(&self) -> MutexGuard<'_, Line> {
        self.0.lock().unwrap()
    }
}

impl AsyncRead for Tap {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut line = self.lock();
        line.waker = Some(cx.waker().clone());
        if line.is_cut {
            return Poll::Ready(Ok(0));
        }
        if line.mood == Mood::Stuck {
            return Poll::Pending;
        }
        let count = ready!(Pin::new(&mut &line.connection).poll_read(cx, buf))?;
        line.read.extend_from_slice(&buf[..count]);
        Poll::Ready(Ok(count))
    }
}

impl AsyncWrite for Tap {
    fn poll_write(
        self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let line = &mut *self.lock();
        let read = mem::take(&mut line.read);
        line.unsent.extend_from_slice(match line.mood {
            Mood::Senseless => b"HTTP/1.1 400 Bad Request\r\n\r\n",
            Mood::Echo => &read,
            _ => buf,
        });
        Poll::Ready(Ok(buf.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let line = &mut *self.lock();
        while !line.unsent.is_empty() {
            let sent = ready!(Pin::new(&mut &line.connection).poll_write(cx, &line.unsent))?;
            line.unsent.drain(..sent);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut &self.lock().connection).poll_close(cx)
    }
}
