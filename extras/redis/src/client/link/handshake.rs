//! The handshake: the first commands on a connection, sent together.

use std::pin::Pin;

use futures_util::{AsyncReadExt, AsyncWriteExt};

use crate::protocol::commands::Sharding;
use crate::protocol::error::ConnectionError;
use crate::protocol::reply::{Refusal, has_no_resp3, kind, refusal};
use crate::protocol::resp::{Decoder, Frame, encode};
use crate::transport::connector::Io;
use crate::transport::endpoint::Endpoint;
use crate::transport::login::Login;

/// Identifies a connection on the server by its client id and address. The id alone is not unique, because ids start
/// over when the server restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    id: Vec<u8>,
    address: Vec<u8>,
}

/// The data for the first commands on a connection.
pub(super) struct Handshake<'a> {
    pub(super) endpoint: &'a Endpoint,
    pub(super) login: Option<&'a Login>,
    /// The key prefixes to track.
    pub(super) tracked: &'a [Vec<u8>],
    /// A lost connection with unanswered commands. The handshake kills it, so that those commands can't execute after
    /// newer ones.
    pub(super) orphan: Option<&'a Identity>,
}

/// What the handshake revealed about the server.
#[derive(Debug, Default)]
pub(super) struct Greeting {
    pub(super) identity: Option<Identity>,
    pub(super) sharding: Sharding,
    /// Whether the server reports changes to tracked keys.
    pub(super) is_tracking: bool,
    /// Whether the server is a replica, if it reports its role.
    pub(super) is_replica: Option<bool>,
    /// The command for later role checks.
    pub(super) role: Option<&'static [u8]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Hello,
    Auth,
    Select,
    Kill,
    Track,
    Info,
    Role,
}

/// Pipelined commands, each tagged with its step.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    steps: Vec<Step>,
}

impl Batch {
    fn push(&mut self, step: Step, parts: &[&[u8]]) {
        encode(&mut self.bytes, parts);
        self.steps.push(step);
    }

    async fn run(
        &self,
        stream: &mut Pin<Box<dyn Io>>,
        decoder: &mut Decoder,
        replies: &mut Vec<Frame>,
    ) -> Result<(), ConnectionError> {
        exchange(stream, decoder, (&self.bytes, self.steps.len()), replies).await
    }

    /// Interprets the replies. An error reply takes precedence over a disconnect that follows it.
    fn apply(
        &self,
        replies: &[Frame],
        end: Result<(), ConnectionError>,
    ) -> Result<Greeting, ConnectionError> {
        let mut greeting = Greeting::default();
        for (step, reply) in self.steps.iter().zip(replies) {
            greeting.apply(*step, reply)?;
        }
        end.map(|()| greeting)
    }
}

/// Sends `count` commands and appends their replies to `replies`. Invalidations are ignored.
pub(crate) async fn exchange(
    stream: &mut Pin<Box<dyn Io>>,
    decoder: &mut Decoder,
    (commands, count): (&[u8], usize),
    replies: &mut Vec<Frame>,
) -> Result<(), ConnectionError> {
    stream.write_all(commands).await.map_err(ConnectionError::broken)?;
    stream.flush().await.map_err(ConnectionError::broken)?;
    let mut buffer = vec![0; 4096];
    while replies.len() < count {
        let size = stream.read(&mut buffer).await.map_err(ConnectionError::broken)?;
        if size == 0 {
            return Err(ConnectionError::Closed);
        }
        let mut input = &buffer[..size];
        while let Some(frame) = decoder.decode(&mut input).map_err(ConnectionError::garbage)? {
            if !matches!(frame, Frame::Push(_)) {
                replies.push(frame);
            }
        }
    }
    if replies.len() > count {
        return Err(ConnectionError::Garbage("a reply that nobody asked for".into()));
    }
    Ok(())
}

impl Handshake<'_> {
    /// Does the handshake in RESP3, or in RESP2 if the server rejects that.
    pub(super) async fn perform(
        &self,
        stream: &mut Pin<Box<dyn Io>>,
        decoder: &mut Decoder,
    ) -> Result<Greeting, ConnectionError> {
        if !self.endpoint.is_resp2 {
            let (batch, mut replies) = (self.in_resp3(), Vec::new());
            let ended = batch.run(stream, decoder, &mut replies).await;
            match replies.first() {
                Some(Frame::Error(error)) if has_no_resp3(error, self.login.is_some()) => {
                    // A proxy may disconnect after the error.
                    ended.map_err(|_closed| refused(without_arguments(error)))?;
                }
                _ => {
                    let greeting = batch.apply(&replies, ended)?;
                    return Ok(Greeting { role: Some(b"HELLO"), ..greeting });
                }
            }
        }
        let (batch, mut replies) = (self.in_resp2(), Vec::new());
        let ended = batch.run(stream, decoder, &mut replies).await;
        let greeting = batch.apply(&replies, ended)?;
        let role = greeting.is_replica.map(|_| &b"ROLE"[..]);
        Ok(Greeting { sharding: Sharding::Unknown, role, ..greeting })
    }

    fn in_resp3(&self) -> Batch {
        let mut batch = Batch::default();
        match self.login {
            Some(Login { user, password }) => {
                let (user, password) = (user.as_bytes(), password.as_bytes());
                batch.push(Step::Hello, &[b"HELLO", b"3", b"AUTH", user, password]);
            }
            None => batch.push(Step::Hello, &[b"HELLO", b"3"]),
        }
        self.select(&mut batch);
        self.kill(&mut batch);
        if !self.tracked.is_empty() {
            let mut parts: Vec<&[u8]> = vec![b"CLIENT", b"TRACKING", b"ON", b"BCAST", b"NOLOOP"];
            for prefix in self.tracked {
                parts.extend([&b"PREFIX"[..], prefix]);
            }
            batch.push(Step::Track, &parts);
        }
        batch.push(Step::Info, &[b"CLIENT", b"INFO"]);
        batch
    }

    fn in_resp2(&self) -> Batch {
        let mut batch = Batch::default();
        if let Some(login) = self.login {
            batch.push(Step::Auth, &login.auth());
        }
        self.select(&mut batch);
        // A proxy may disconnect on an unknown command.
        if !self.endpoint.is_resp2 {
            self.kill(&mut batch);
            batch.push(Step::Info, &[b"CLIENT", b"INFO"]);
            batch.push(Step::Role, &[b"ROLE"]);
        }
        batch
    }

    fn select(&self, batch: &mut Batch) {
        if self.endpoint.database() != 0 {
            let database = self.endpoint.database().to_string();
            batch.push(Step::Select, &[b"SELECT", database.as_bytes()]);
        }
    }

    fn kill(&self, batch: &mut Batch) {
        if let Some(Identity { id, address }) = self.orphan {
            batch.push(Step::Kill, &[b"CLIENT", b"KILL", b"ID", id, b"ADDR", address]);
        }
    }
}

impl Greeting {
    fn apply(&mut self, step: Step, frame: &Frame) -> Result<(), ConnectionError> {
        match (step, frame) {
            (Step::Info, frame) => self.identity = identity_of(frame),
            (Step::Role, frame) => self.is_replica = is_replica(frame),
            // Ignore the result: the old connection may already be closed, or the user may lack permission.
            (Step::Kill, _) => {}
            (Step::Track, Frame::Error(error)) if matches!(refusal(error), Refusal::Refused(_)) => {
            }
            (Step::Track, Frame::Ok) => self.is_tracking = true,
            (Step::Hello, Frame::Map(fields)) => {
                self.sharding = sharding(fields);
                self.is_replica = is_replica(frame);
            }
            (Step::Auth | Step::Select, Frame::Ok) => {}
            (Step::Hello | Step::Auth, Frame::Error(error)) => {
                return Err(refused(without_arguments(error)));
            }
            (_, Frame::Error(error)) => return Err(refused(error)),
            (step, other) => {
                let text = format!("{step:?} was answered with {}", kind(other));
                return Err(ConnectionError::Garbage(text.into()));
            }
        }
        Ok(())
    }
}

/// Reads the `mode` field of the `HELLO` reply. Proxies for sharded databases may report `standalone`.
fn sharding(fields: &[Frame]) -> Sharding {
    match field(fields, b"mode") {
        None => Sharding::None,
        Some(mode) if mode == b"cluster" => Sharding::Cluster,
        Some(_) => Sharding::Unknown,
    }
}

/// Whether the server is a replica, according to its `HELLO` or `ROLE` reply.
pub(super) fn is_replica(frame: &Frame) -> Option<bool> {
    let role = match frame {
        Frame::Map(fields) => field(fields, b"role")?,
        Frame::Array(parts) => text(parts.first()?)?,
        _ => return None,
    };
    Some(matches!(role, b"replica" | b"slave"))
}

fn field<'a>(fields: &'a [Frame], name: &[u8]) -> Option<&'a [u8]> {
    let mut fields = fields.as_chunks::<2>().0.iter();
    fields.find_map(|[key, value]| text(value).filter(|_| text(key) == Some(name)))
}

const fn text(frame: &Frame) -> Option<&[u8]> {
    match frame {
        Frame::Bulk(text) | Frame::Line(text) => Some(text.as_slice()),
        _ => None,
    }
}

fn refused(error: &[u8]) -> ConnectionError {
    match refusal(error) {
        Refusal::NotReady(text) => ConnectionError::NotReady(text.into()),
        Refusal::Full(text) | Refusal::Refused(text) => ConnectionError::Refused(text.into()),
    }
}

/// Strips the arguments from an error. For an unknown command, the server echoes them, including the password.
pub(crate) fn without_arguments(error: &[u8]) -> &[u8] {
    const ARGUMENTS: &[u8] = b", with args";

    let end = error.windows(ARGUMENTS.len()).position(|part| part == ARGUMENTS);
    &error[..end.unwrap_or(error.len())]
}

/// Parses a line such as `id=3 addr=127.0.0.1:58082 laddr=.. ..`. Older servers don't send it.
fn identity_of(frame: &Frame) -> Option<Identity> {
    let Frame::Bulk(line) = frame else { return None };
    let field = |name: &[u8]| {
        line.split(|&byte| byte == b' ')
            .find_map(|word| word.strip_prefix(name))
            .map(<[u8]>::to_vec)
    };
    Some(Identity { id: field(b"id=")?, address: field(b"addr=")? })
}
