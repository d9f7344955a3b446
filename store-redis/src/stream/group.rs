//! The calls of the server for one consumer group.

use std::sync::Arc;
use std::time::Duration;

use mtaio_core::cache::NodeError;
use mtaio_core::time::timeout;
use mtaio_runtime::{DynRuntime, Instant};

use super::entry::Fields;
use super::id::Id;
use super::node::StreamNode;
use crate::commands::Frame;
use crate::reply;
use crate::script::Script;

const TAKE: Script =
    Script::new(include_str!("take.lua"), "2251bc872135c8a85972f90de35160076cb37193");
const HOLD: Script =
    Script::new(include_str!("hold.lua"), "e115b8c1842142f64fbb86fe0091fa77772919c6");
const FINISH: Script =
    Script::new(include_str!("finish.lua"), "acc810a96659d684571770273b3376beb56cb257");
const REPEAT: Script =
    Script::new(include_str!("repeat.lua"), "be3c1d601ea6586d70298f8a1fcf97b23acd1432");
const LOOK: Script =
    Script::new(include_str!("look.lua"), "8c36a5b2fe09fccc140ffadef431c3d405872878");

/// A consumer group, with the name of this consumer in it.
pub(super) struct Group {
    pub(super) rt: DynRuntime,
    pub(super) node: Arc<dyn StreamNode>,
    pub(super) stream: String,
    pub(super) name: String,
    pub(super) consumer: String,
    /// The stream of the dead letters.
    pub(super) dead: String,
    pub(super) max_dead: u64,
    pub(super) removes: bool,
    pub(super) max_attempts: u32,
    pub(super) lease: Duration,
}

/// The result of [`Group::take`].
pub(super) struct Taken {
    /// Entries that the stream has lost before they were finished.
    pub(super) lost: u64,
    pub(super) entry: Option<TakenEntry>,
}

pub(super) struct TakenEntry {
    /// Whether it was pending for too long, and is no new one.
    pub(super) is_claimed: bool,
    pub(super) id: Arc<str>,
    pub(super) attempt: u32,
    /// `Err` has the size of a field that is too large for the client.
    pub(super) fields: Result<Fields, usize>,
}

/// The last new entry that a consumer got. If the server loses the group, a new one goes on after it.
#[derive(Clone)]
pub(super) struct Seen {
    pub(super) id: Id,
    /// `None` if they were not read.
    pub(super) fields: Option<Fields>,
}

/// An entry that this consumer has, for [`Group::hold`].
pub(super) struct Hold {
    pub(super) id: Arc<str>,
    pub(super) attempt: u32,
    /// After this time, and at the latest after the lease, another consumer may have it.
    pub(super) free_after: Duration,
    /// Whether this attempt counts.
    pub(super) counts: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Held {
    Yes,
    /// Another consumer has the entry.
    Lost,
    /// The group does not know the entry: it was trimmed, or the group was removed.
    Gone,
}

/// Why an entry is given up.
pub(super) struct Letter<'a> {
    pub(super) error: &'a str,
    /// Empty if they are to be copied from the stream.
    pub(super) fields: &'a [(Vec<u8>, Vec<u8>)],
}

/// The id of a dead letter, and its fields.
pub(super) type FoundLetter = (String, Vec<(Vec<u8>, Vec<u8>)>);

/// The state of a group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Look {
    pub(super) pending: u64,
    pub(super) lag: Option<u64>,
    pub(super) dead: u64,
    pub(super) age: Duration,
}

/// The most fields of an entry that its dead letter keeps. A script can't pass more than some thousands.
const MOST_FIELDS: usize = 1_000;
/// The most dead letters of one page. A reply has a limit, too.
const MOST_LETTERS: usize = 500;

impl Group {
    /// Takes an entry: one that was pending for too long if `claims`, or a new one if `reads`.
    pub(super) async fn take(&self, claims: bool, reads: bool) -> Result<Taken, NodeError> {
        let lease = self.lease.as_millis().to_string();
        let [claims, reads] = [claims, reads].map(flag);
        let most = self.max_attempts.to_string();
        let arguments = [self.name.as_bytes(), self.consumer.as_bytes(), lease.as_bytes()];
        let reply = self
            .call(&TAKE, false, &[&arguments[..], &[claims, reads, most.as_bytes()]].concat())
            .await?;
        let mut reply = reply.into_iter();
        let lost = count(reply.next())?;
        let Some(is_claimed) = reply.next() else { return Ok(Taken { lost, entry: None }) };
        let is_claimed = is_claimed == Frame::Integer(1);
        let Some(Frame::Bulk(id)) = reply.next() else { return Err(unexpected()) };
        let attempt = u32::try_from(count(reply.next())?).unwrap_or(u32::MAX);
        let Some(Frame::Array(fields)) = reply.next() else { return Err(unexpected()) };
        let (id, fields) = (String::from_utf8_lossy(&id).into(), read_fields(fields)?);
        Ok(Taken { lost, entry: Some(TakenEntry { is_claimed, id, attempt, fields }) })
    }

    /// Keeps entries, or lets others have them after a time.
    pub(super) async fn hold(&self, holds: &[Hold]) -> Result<Vec<Held>, NodeError> {
        let mut numbers = Vec::with_capacity(3 * holds.len());
        for Hold { attempt, free_after, counts, .. } in holds {
            let idle = self.lease.saturating_sub(*free_after).as_millis();
            let after = attempt.saturating_sub(u32::from(!counts));
            numbers.extend([attempt.to_string(), idle.to_string(), after.to_string()]);
        }
        let mut arguments = vec![self.name.as_bytes(), self.consumer.as_bytes()];
        for (hold, numbers) in holds.iter().zip(numbers.chunks(3)) {
            arguments.push(hold.id.as_bytes());
            arguments.extend(numbers.iter().map(String::as_bytes));
        }
        let replies = match self.call(&HOLD, false, &arguments).await {
            Err(error) if is_no_group(&error) => return Ok(vec![Held::Gone; holds.len()]),
            replies => replies?,
        };
        if replies.len() != holds.len() {
            return Err(unexpected());
        }
        let held = replies.into_iter().map(|reply| match reply {
            Frame::Integer(0) => Ok(Held::Lost),
            Frame::Integer(1) => Ok(Held::Yes),
            Frame::Integer(_) => Ok(Held::Gone),
            _ => Err(unexpected()),
        });
        held.collect()
    }

    /// Acknowledges an entry, and keeps its letter. Returns `false` if another consumer has the entry.
    pub(super) async fn finish(
        &self,
        id: &str,
        attempt: u32,
        is_gone: bool,
        letter: Option<Letter<'_>>,
    ) -> Result<bool, NodeError> {
        let (attempt, is_letter) = (attempt.to_string(), letter.is_some());
        let most = self.max_dead.to_string();
        let mut arguments =
            vec![self.name.as_bytes(), self.consumer.as_bytes(), id.as_bytes(), attempt.as_bytes()];
        arguments.extend([flag(is_gone), flag(self.removes), most.as_bytes()]);
        if let Some(Letter { error, fields }) = letter {
            // First, as for most clients the last of several equal names counts.
            let notes = [("dead:id", id), ("dead:error", error), ("dead:attempts", &attempt)];
            for (name, value) in notes {
                arguments.extend([name.as_bytes(), value.as_bytes()]);
            }
            for (name, value) in fields.iter().take(MOST_FIELDS) {
                arguments.extend([&**name, &**value]);
            }
        }
        match &self.call(&FINISH, is_letter, &arguments).await?[..] {
            [Frame::Integer(is_held)] => Ok(*is_held == 1),
            _ => Err(unexpected()),
        }
    }

    pub(super) async fn look(&self) -> Result<Look, NodeError> {
        let reply = match self.call(&LOOK, true, &[self.name.as_bytes()]).await {
            Err(error) if is_no_group(&error) => return Ok(Look::default()),
            reply => reply?,
        };
        let numbers = reply::integers(Frame::Array(reply))?;
        let [pending, lag, dead, age] = numbers[..] else { return Err(unexpected()) };
        let [pending, dead, age] =
            [pending, dead, age].map(|number| u64::try_from(number).unwrap_or_default());
        let age = Duration::from_millis(age);
        Ok(Look { pending, lag: u64::try_from(lag).ok(), dead, age })
    }

    /// Whether the stream is another one than that of `seen`. The ids of a new stream with the same name may begin
    /// anywhere, and may be those of the old one.
    pub(super) async fn is_new_since(&self, seen: &Seen) -> Result<bool, NodeError> {
        if self.last_id().await? < Some(seen.id) {
            return Ok(true);
        }
        let Some(known) = &seen.fields else { return Ok(false) };
        let id = seen.id.to_string();
        let range = [b"XRANGE", self.stream.as_bytes(), id.as_bytes(), id.as_bytes()];
        let Frame::Array(mut entries) = self.command(&range).await? else {
            return Err(unexpected());
        };
        // It may have been trimmed.
        let Some(Frame::Array(mut entry)) = entries.pop() else { return Ok(false) };
        let Some(Frame::Array(fields)) = entry.pop() else { return Err(unexpected()) };
        Ok(read_fields(fields)?.as_ref() != Ok(known))
    }

    /// Creates the group, if there is none. It gets the entries after `start`.
    pub(super) async fn create(&self, start: &str) -> Result<(), NodeError> {
        let stream = self.stream.as_bytes();
        let create: [&[u8]; 6] =
            [b"XGROUP", b"CREATE", stream, self.name.as_bytes(), start.as_bytes(), b"MKSTREAM"];
        match self.command(&create).await {
            // Another instance was faster.
            Err(NodeError::Refused { reason }) if reason.starts_with("BUSYGROUP") => Ok(()),
            created => created.map(drop),
        }
    }

    /// The last entry that the stream has.
    pub(super) async fn last_id(&self) -> Result<Option<Id>, NodeError> {
        self.last_id_of(&self.stream).await
    }

    pub(super) async fn last_letter(&self) -> Result<Option<Id>, NodeError> {
        self.last_id_of(&self.dead).await
    }

    async fn last_id_of(&self, stream: &str) -> Result<Option<Id>, NodeError> {
        let last: [&[u8]; 6] = [b"XREVRANGE", stream.as_bytes(), b"+", b"-", b"COUNT", b"1"];
        let Frame::Array(entries) = self.command(&last).await? else { return Err(unexpected()) };
        let Some(Frame::Array(entry)) = entries.first() else { return Ok(None) };
        let Some(Frame::Bulk(id)) = entry.first() else { return Err(unexpected()) };
        Ok(Id::parse(&String::from_utf8_lossy(id)))
    }

    /// Returns up to `most` dead letters after one, or fewer if they are large. Only after the last one are there none.
    pub(super) async fn letters(
        &self,
        after: Option<&str>,
        most: usize,
    ) -> Result<Vec<FoundLetter>, NodeError> {
        // The server has no reply for 0.
        if most == 0 {
            return Ok(Vec::new());
        }
        let most = most.min(MOST_LETTERS);
        let start = after.map_or_else(|| "-".to_owned(), |after| format!("({after}"));
        let (dead, most) = (self.dead.as_bytes(), most.to_string());
        let range = [b"XRANGE", dead, start.as_bytes(), b"+", b"COUNT", most.as_bytes()];
        let Frame::Array(letters) = self.command(&range).await? else { return Err(unexpected()) };
        let mut found = Vec::with_capacity(letters.len());
        for letter in letters {
            let Frame::Array(parts) = letter else { return Err(unexpected()) };
            let (id, fields) = match <[Frame; 2]>::try_from(parts) {
                Ok([Frame::Bulk(id), Frame::Array(fields)]) => (id, fields),
                // The client keeps no more of one reply.
                Ok([Frame::TooLarge(_), _]) if !found.is_empty() => break,
                _ => return Err(unexpected()),
            };
            // The next page begins with this letter, and has room for it.
            if !found.is_empty() && fields.iter().any(|part| matches!(part, Frame::TooLarge(_))) {
                break;
            }
            let mut fields = fields.into_iter();
            let pairs = std::iter::from_fn(|| Some((fields.next()?, fields.next()?)));
            // A single field that is too large for the client is left out.
            let pairs = pairs.filter_map(|pair| match pair {
                (Frame::Bulk(name), Frame::Bulk(value)) => Some((name, value)),
                _ => None,
            });
            found.push((String::from_utf8_lossy(&id).into_owned(), pairs.collect()));
        }
        Ok(found)
    }

    /// Lets the group have the entry of a dead letter again. Returns `false` if there is no such letter, or no such
    /// entry.
    pub(super) async fn repeat(&self, letter: &str) -> Result<bool, NodeError> {
        let lease = self.lease.as_millis().to_string();
        let arguments = [self.name.as_bytes(), self.consumer.as_bytes(), letter.as_bytes()];
        let rules = [lease.as_bytes(), flag(self.removes)];
        let reply = self.call(&REPEAT, true, &[&arguments[..], &rules].concat()).await?;
        Ok(reply == [Frame::Integer(1)])
    }

    pub(super) async fn remove_letter(&self, letter: &str) -> Result<bool, NodeError> {
        let remove: [&[u8]; 3] = [b"XDEL", self.dead.as_bytes(), letter.as_bytes()];
        Ok(self.command(&remove).await? == Frame::Integer(1))
    }

    async fn command(&self, parts: &[&[u8]]) -> Result<Frame, NodeError> {
        timeout(&self.rt, self.patience(), self.node.command(parts)).await?
    }

    /// While a slot moves, a cluster rejects calls that name a missing key beside another one. So the stream of dead
    /// letters is named only where it is used.
    async fn call(
        &self,
        script: &Script,
        uses_dead: bool,
        arguments: &[&[u8]],
    ) -> Result<Vec<Frame>, NodeError> {
        let keys = [self.stream.as_bytes(), self.dead.as_bytes()];
        let keys = if uses_dead { &keys[..] } else { &keys[..1] };
        let calling = self.node.run(script, keys, arguments);
        match timeout(&self.rt, self.patience(), calling).await?? {
            Frame::Array(items) => Ok(items),
            _ => Err(NodeError::protocol("a script has not returned an array")),
        }
    }

    /// The time limit of a call: several fit into a lease.
    fn patience(&self) -> Duration {
        (self.lease / 5).min(Duration::from_secs(5))
    }

    /// Returns until when an entry surely belongs to this consumer, if the call that took or renewed it began at
    /// `sent`. The rest of the lease is for timers that are late.
    pub(super) fn trusted_until(&self, sent: Instant) -> Instant {
        sent.saturating_add(self.lease / 10 * 9)
    }
}

/// Whether an error means that there is no such stream or group. In a script, it stands in the middle of the text.
pub(super) fn is_no_group(error: &NodeError) -> bool {
    matches!(error, NodeError::Refused { reason } if reason.contains("NOGROUP "))
}

const fn flag(is_set: bool) -> &'static [u8] {
    if is_set { b"1" } else { b"0" }
}

fn count(frame: Option<Frame>) -> Result<u64, NodeError> {
    match frame {
        Some(Frame::Integer(count)) => Ok(u64::try_from(count).unwrap_or_default()),
        _ => Err(unexpected()),
    }
}

fn read_fields(frames: Vec<Frame>) -> Result<Result<Fields, usize>, NodeError> {
    let mut fields = Vec::with_capacity(frames.len() / 2);
    let mut frames = frames.into_iter();
    while let (Some(name), Some(value)) = (frames.next(), frames.next()) {
        match (name, value) {
            (Frame::TooLarge(size), _) | (_, Frame::TooLarge(size)) => return Ok(Err(size)),
            (Frame::Bulk(name), Frame::Bulk(value)) => fields.push((name, value)),
            _ => return Err(unexpected()),
        }
    }
    Ok(Ok(fields.into()))
}

fn unexpected() -> NodeError {
    NodeError::protocol("unexpected reply about a stream")
}
