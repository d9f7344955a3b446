//! The server calls for one consumer group.

use std::sync::Arc;
use std::time::Duration;

use mtaio::cache::NodeError;
use mtaio::time::timeout;
use mtaio_runtime::{DynRuntime, Instant};

use super::entry::Fields;
use super::id::Id;
use super::node::StreamNode;
use crate::eviction::MAY_EVICT;
use crate::protocol::commands::Frame;
use crate::protocol::reply;
use crate::protocol::script::Script;

const TAKE: Script =
    Script::new(include_str!("take.lua"), "470a05d0f4ca41921b1467918b4ff0a172f202f6");
const HOLD: Script =
    Script::new(include_str!("hold.lua"), "e115b8c1842142f64fbb86fe0091fa77772919c6");
const FINISH: Script =
    Script::new(include_str!("finish.lua"), "d6b9e0ae3c914f45b39dae4915c00dfa2d99f073");
const RETRY: Script =
    Script::new(include_str!("retry.lua"), "be3c1d601ea6586d70298f8a1fcf97b23acd1432");
const LOOK: Script =
    Script::new(include_str!("look.lua"), "7b77e8b011a3917076fc5e4cb9b07404ebe82715");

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
    pub(super) deletes: bool,
    pub(super) max_attempts: u32,
    pub(super) lease: Duration,
}

/// The arguments of [`Group::take`].
#[derive(Default)]
pub(super) struct Take<'a> {
    pub(super) count: usize,
    /// Whether to claim entries that have been pending for too long.
    pub(super) claims: bool,
    /// Whether to read new entries.
    pub(super) reads: bool,
    pub(super) wants_tail: bool,
    /// Creates the group after this id, if it doesn't exist.
    pub(super) create_at: Option<&'a str>,
}

/// The result of [`Group::take`].
pub(super) struct Taken {
    /// The number of entries that were removed from the stream before they were finished.
    pub(super) lost: u64,
    /// The stream's last id, if it was requested and the group has read everything.
    pub(super) tail: Option<Id>,
    pub(super) entries: Vec<TakenEntry>,
}

pub(super) struct TakenEntry {
    /// Whether it was claimed after being pending for too long.
    pub(super) is_claimed: bool,
    pub(super) id: Arc<str>,
    pub(super) attempt: u32,
    /// `Err` holds the size of a field that is too large for the client.
    pub(super) fields: Result<Fields, usize>,
}

/// The last new entry that this consumer read. If the server loses the group, the new one resumes after it.
#[derive(Clone)]
pub(super) struct Seen {
    pub(super) id: Id,
    /// `None` if the fields were not read.
    pub(super) fields: Option<Fields>,
}

/// An entry that this consumer holds, for [`Group::hold`].
pub(super) struct Hold {
    pub(super) id: Arc<str>,
    pub(super) attempt: u32,
    /// Another consumer may claim the entry after this time, or when the lease expires if that is sooner.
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

/// The content of a dead letter.
pub(super) struct Letter<'a> {
    pub(super) error: &'a str,
    /// Empty if the fields should be copied from the stream.
    pub(super) fields: &'a [(Vec<u8>, Vec<u8>)],
}

/// The id of a dead letter, and its fields.
pub(super) type FoundLetter = (String, Vec<(Vec<u8>, Vec<u8>)>);

/// The state of a group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GroupState {
    pub(super) pending: u64,
    pub(super) lag: Option<u64>,
    pub(super) dead: u64,
    pub(super) age: Duration,
}

/// The maximum number of fields in a dead letter. Lua can only unpack a few thousand values.
const MAX_FIELDS: usize = 1_000;
/// The maximum number of dead letters per page.
const MAX_PAGE: usize = 500;

impl Group {
    pub(super) async fn take(&self, take: Take<'_>) -> Result<Taken, NodeError> {
        let numbers = [self.lease.as_millis(), self.max_attempts.into(), take.count as u128];
        let [lease, max_attempts, max_entries] = numbers.map(|number| number.to_string());
        let arguments = [
            self.name.as_bytes(),
            self.consumer.as_bytes(),
            lease.as_bytes(),
            flag(take.claims),
            flag(take.reads),
            max_attempts.as_bytes(),
            max_entries.as_bytes(),
            take.create_at.unwrap_or_default().as_bytes(),
            flag(take.wants_tail),
        ];
        let mut reply = self.call(&TAKE, false, &arguments).await?.into_iter();
        let lost = count(reply.next())?;
        let Some(Frame::Bulk(tail)) = reply.next() else { return Err(unexpected()) };
        let tail = Id::parse(&String::from_utf8_lossy(&tail));
        Ok(Taken { lost, tail, entries: reply.map(read_entry).collect::<Result<_, _>>()? })
    }

    pub(super) fn eviction_policy(
        &self,
    ) -> impl Future<Output = Result<Vec<i64>, NodeError>> + use<> {
        let rt = self.rt.clone();
        let node = Arc::clone(&self.node);
        let limit = self.call_timeout();
        let stream = self.stream.clone();
        async move {
            let keys = [stream.as_bytes()];
            reply::integers(timeout(&rt, limit, node.run(&MAY_EVICT, &keys, &[])).await??)
        }
    }

    /// Renews entries, or makes them claimable after a delay.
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

    /// Acknowledges an entry, and stores its dead letter if there is one. Returns `false` if another consumer has the
    /// entry.
    pub(super) async fn finish(
        &self,
        id: &str,
        attempt: u32,
        is_gone: bool,
        letter: Option<Letter<'_>>,
    ) -> Result<bool, NodeError> {
        let (attempt, is_letter) = (attempt.to_string(), letter.is_some());
        let max = self.max_dead.to_string();
        let mut arguments =
            vec![self.name.as_bytes(), self.consumer.as_bytes(), id.as_bytes(), attempt.as_bytes()];
        arguments.extend([flag(is_gone), flag(self.deletes), max.as_bytes()]);
        if let Some(Letter { error, fields }) = letter {
            // Put these fields first, because most clients keep the last of several fields with the same name.
            let notes = [("dead:id", id), ("dead:error", error), ("dead:attempts", &attempt)];
            for (name, value) in notes {
                arguments.extend([name.as_bytes(), value.as_bytes()]);
            }
            for (name, value) in fields.iter().take(MAX_FIELDS) {
                arguments.extend([&**name, &**value]);
            }
        }
        match &self.call(&FINISH, is_letter, &arguments).await?[..] {
            [Frame::Integer(is_held)] => Ok(*is_held == 1),
            _ => Err(unexpected()),
        }
    }

    pub(super) async fn refresh(&self) -> Result<GroupState, NodeError> {
        let reply = match self.call(&LOOK, true, &[self.name.as_bytes()]).await {
            Err(error) if is_no_group(&error) => return Ok(GroupState::default()),
            reply => reply?,
        };
        let numbers = reply::integers(Frame::Array(reply))?;
        let [pending, lag, dead, age] = numbers[..] else { return Err(unexpected()) };
        let [pending, dead, age] =
            [pending, dead, age].map(|number| u64::try_from(number).unwrap_or_default());
        let age = Duration::from_millis(age);
        Ok(GroupState { pending, lag: u64::try_from(lag).ok(), dead, age })
    }

    /// Whether the stream was recreated since `seen`. A new stream's ids can start anywhere, and can even match the
    /// old ones.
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
        // The entry may have been trimmed.
        let Some(Frame::Array(mut entry)) = entries.pop() else { return Ok(false) };
        let Some(Frame::Array(fields)) = entry.pop() else { return Err(unexpected()) };
        Ok(read_fields(fields)?.as_ref() != Ok(known))
    }

    /// The id of the last entry in the stream.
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

    /// Returns up to `max` dead letters that follow `after`, or fewer if they are large. The result is empty only at
    /// the end of the stream.
    pub(super) async fn letters(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<FoundLetter>, NodeError> {
        // The server returns no list for a count of 0.
        if max == 0 {
            return Ok(Vec::new());
        }
        let max = max.min(MAX_PAGE);
        let start = after.map_or_else(|| "-".to_owned(), |after| format!("({after}"));
        let (dead, max) = (self.dead.as_bytes(), max.to_string());
        let range = [b"XRANGE", dead, start.as_bytes(), b"+", b"COUNT", max.as_bytes()];
        let Frame::Array(letters) = self.command(&range).await? else { return Err(unexpected()) };
        let mut found = Vec::with_capacity(letters.len());
        for letter in letters {
            let Frame::Array(parts) = letter else { return Err(unexpected()) };
            let (id, fields) = match <[Frame; 2]>::try_from(parts) {
                Ok([Frame::Bulk(id), Frame::Array(fields)]) => (id, fields),
                // The reply has reached the client's size limit.
                Ok([Frame::TooLarge(_), _]) if !found.is_empty() => break,
                _ => return Err(unexpected()),
            };
            // End the page here. This letter starts the next page, where it has the whole size limit to itself.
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

    /// Requeues a dead letter's entry. Returns `false` if the letter or the entry doesn't exist.
    pub(super) async fn retry(&self, letter: &str) -> Result<bool, NodeError> {
        let lease = self.lease.as_millis().to_string();
        let arguments = [self.name.as_bytes(), self.consumer.as_bytes(), letter.as_bytes()];
        let rules = [lease.as_bytes(), flag(self.deletes)];
        let reply = self.call(&RETRY, true, &[&arguments[..], &rules].concat()).await?;
        Ok(reply == [Frame::Integer(1)])
    }

    pub(super) async fn remove_letter(&self, letter: &str) -> Result<bool, NodeError> {
        let remove: [&[u8]; 3] = [b"XDEL", self.dead.as_bytes(), letter.as_bytes()];
        Ok(self.command(&remove).await? == Frame::Integer(1))
    }

    async fn command(&self, parts: &[&[u8]]) -> Result<Frame, NodeError> {
        timeout(&self.rt, self.call_timeout(), self.node.command(parts)).await?
    }

    /// While a slot migrates, a cluster rejects multi-key calls with a missing key, so the dead-letter key is passed
    /// only when needed.
    async fn call(
        &self,
        script: &Script,
        uses_dead: bool,
        arguments: &[&[u8]],
    ) -> Result<Vec<Frame>, NodeError> {
        let keys = [self.stream.as_bytes(), self.dead.as_bytes()];
        let keys = if uses_dead { &keys[..] } else { &keys[..1] };
        let calling = self.node.run(script, keys, arguments);
        match timeout(&self.rt, self.call_timeout(), calling).await?? {
            Frame::Array(items) => Ok(items),
            _ => Err(NodeError::protocol("a script did not return an array")),
        }
    }

    /// The call timeout, short enough that several calls fit into a lease.
    fn call_timeout(&self) -> Duration {
        (self.lease / 5).min(Duration::from_secs(5))
    }

    /// Returns the time until which this consumer is guaranteed to own an entry, if the call that took or renewed it
    /// started at `sent`. The rest of the lease is a margin for late timers.
    pub(super) fn trusted_until(&self, sent: Instant) -> Instant {
        sent.saturating_add(self.lease / 10 * 9)
    }
}

/// Whether an error means that the stream or group is missing. Script errors have the code in the middle of the text.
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

fn read_entry(frame: Frame) -> Result<TakenEntry, NodeError> {
    let Frame::Array(parts) = frame else { return Err(unexpected()) };
    let Ok([is_claimed, Frame::Bulk(id), attempt, Frame::Array(fields)]) =
        <[Frame; 4]>::try_from(parts)
    else {
        return Err(unexpected());
    };
    Ok(TakenEntry {
        is_claimed: is_claimed == Frame::Integer(1),
        id: String::from_utf8_lossy(&id).into(),
        attempt: u32::try_from(count(Some(attempt))?).unwrap_or(u32::MAX),
        fields: read_fields(fields)?,
    })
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
    NodeError::protocol("unexpected reply to a stream command")
}
