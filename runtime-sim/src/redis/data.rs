use std::collections::VecDeque;
use std::time::Duration;

use super::channels::Channels;
use super::ordered::Ordered;
use super::sorted_sets::SortedSet;
use super::streams::Stream;
use super::{Reply, channels, groups, hashes, keys, lists, sorted_sets, streams, strings};

/// The keys and their values.
#[derive(Default)]
pub(super) struct Data {
    pub(super) keys: Ordered<Value>,
    /// The current time in milliseconds.
    pub(super) now: u64,
    /// The wall-clock time since 1970.
    pub(super) time: Duration,
    /// Whether replies may use RESP3 types.
    pub(super) has_resp3: bool,
    /// The changes that were not reported yet.
    pub(super) changes: Vec<Change>,
    pub(super) channels: Channels,
}

#[derive(Clone)]
pub(super) struct Value {
    pub(super) content: Content,
    /// When it expires, in milliseconds.
    pub(super) ends: Option<u64>,
}

#[derive(Clone)]
pub(super) enum Content {
    Text(Vec<u8>),
    Hash(Hash),
    List(List),
    Sorted(SortedSet),
    Stream(Stream),
}

pub(super) type Hash = Ordered<Vec<u8>>;
pub(super) type List = VecDeque<Vec<u8>>;

/// A value type.
pub(super) trait Kind: Default {
    fn from(content: &mut Content) -> Option<&mut Self>;
    fn into(self) -> Content;
}

macro_rules! kinds {
    ($($variant:ident: $kind:ty),*) => {$(
        impl Kind for $kind {
            fn from(content: &mut Content) -> Option<&mut Self> {
                match content {
                    Content::$variant(held) => Some(held),
                    _ => None,
                }
            }

            fn into(self) -> Content {
                Content::$variant(self)
            }
        }
    )*};
}

kinds!(Text: Vec<u8>, Hash: Hash, List: List, Sorted: SortedSet, Stream: Stream);

/// A change to the data, reported to the clients that track it.
pub(super) enum Change {
    Key(Vec<u8>),
    /// The value expired, so no client caused the change.
    Expired(Vec<u8>),
    All,
}

/// A command's reply. An `Err` reply ends the command early.
pub(super) type Replied = Result<Reply, Reply>;

impl Data {
    pub(super) fn call(&mut self, command: &[&[u8]]) -> Reply {
        let Some((name, arguments)) = command.split_first() else {
            return Reply::error("ERR empty command");
        };
        let groups = [
            keys::call,
            strings::call,
            hashes::call,
            lists::call,
            sorted_sets::call,
            streams::call,
            groups::call,
            channels::call,
        ];
        let upper = name.to_ascii_uppercase();
        let replied = groups.iter().find_map(|call| call(self, &upper, arguments));
        match replied {
            Some(Ok(reply) | Err(reply)) => reply,
            None => unknown(command),
        }
    }

    /// The value of a key, if it has one that has not expired.
    pub(super) fn live(&mut self, key: &[u8]) -> Option<&mut Value> {
        let ends = self.keys.get(key)?.ends;
        if ends.is_some_and(|ends| ends <= self.now) {
            self.keys.remove(key);
            self.changes.push(Change::Expired(key.to_vec()));
            return None;
        }
        self.keys.get_mut(key)
    }

    /// The value of a key, if there is one.
    pub(super) fn find<K: Kind>(&mut self, key: &[u8]) -> Result<Option<&mut K>, Reply> {
        let Some(value) = self.live(key) else { return Ok(None) };
        K::from(&mut value.content).map(Some).ok_or_else(wrong_type)
    }

    /// Returns a key's value, creating an empty one if necessary. The caller must then call [`changed`](Self::changed).
    pub(super) fn open<K: Kind>(&mut self, key: &[u8]) -> Result<&mut K, Reply> {
        if self.live(key).is_none() {
            self.keys.insert(key, Value { content: K::default().into(), ends: None });
        }
        self.find(key)?.ok_or_else(wrong_type)
    }

    /// Reports that a value has changed, and removes the key if the value is now empty.
    pub(super) fn changed(&mut self, key: &[u8]) {
        let is_empty = self.keys.get(key).is_some_and(|value| match &value.content {
            Content::Hash(hash) => hash.len() == 0,
            Content::List(list) => list.is_empty(),
            Content::Sorted(set) => set.len() == 0,
            Content::Text(_) | Content::Stream(_) => false,
        });
        if is_empty {
            self.keys.remove(key);
        }
        self.changes.push(Change::Key(key.to_vec()));
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let is_there = self.live(key).is_some();
        if is_there {
            self.keys.remove(key);
            self.changes.push(Change::Key(key.to_vec()));
        }
        is_there
    }
}

fn wrong_type() -> Reply {
    Reply::error("WRONGTYPE Operation against a key holding the wrong kind of value")
}

/// The error for a command with too few or too many arguments.
pub(super) fn wrong_count(name: &str) -> Reply {
    Reply::Error(format!("ERR wrong number of arguments for '{name}' command"))
}

/// All known commands, used to report a wrong number of arguments.
const KNOWN: &str = " \
    APPEND AUTH CLIENT DBSIZE DECR DECRBY DEL ECHO EVAL EVALSHA EXISTS EXPIRE EXPIREAT FLUSHALL FLUSHDB GET \
    GETDEL HDEL HELLO HEXISTS HGET HGETALL HINCRBY HKEYS HLEN HMGET HSET HSETNX HVALS INCR INCRBY KEYS LINDEX \
    LLEN LPOP LPUSH LRANGE LREM LTRIM MGET MSET PERSIST PEXPIRE PEXPIREAT PING PSETEX PTTL PUBLISH RPOP RPUSH SCAN \
    SCRIPT SELECT SET SETEX SETNX STRLEN SUBSCRIBE TIME TTL TYPE UNLINK XACK XADD XAUTOCLAIM XCLAIM XDEL XGROUP XINFO \
    XLEN XPENDING XRANGE XREADGROUP XREVRANGE XTRIM ZADD ZCARD ZCOUNT ZINCRBY ZPOPMAX ZPOPMIN ZRANGE ZRANGEBYLEX \
    ZRANGEBYSCORE ZRANK ZREM ZREMRANGEBYSCORE ZSCORE ";

/// The commands that have subcommands, and their subcommands.
const SUBCOMMANDS: [(&str, &str); 4] = [
    ("CLIENT", " ID INFO KILL SETINFO SETNAME TRACKING "),
    ("SCRIPT", " EXISTS FLUSH LOAD "),
    ("XGROUP", " CREATE CREATECONSUMER DELCONSUMER DESTROY SETID "),
    ("XINFO", " GROUPS "),
];

fn unknown(command: &[&[u8]]) -> Reply {
    let name = String::from_utf8_lossy(command[0]);
    let known = SUBCOMMANDS.iter().find(|(known, _)| known.eq_ignore_ascii_case(&name));
    if let (Some((container, known)), Some(given)) = (known, command.get(1)) {
        let given = String::from_utf8_lossy(given);
        if known.contains(&format!(" {} ", given.to_ascii_uppercase())) {
            return wrong_count(&format!("{name}|{given}").to_ascii_lowercase());
        }
        return Reply::Error(format!("ERR unknown subcommand '{given}'. Try {container} HELP."));
    }
    if KNOWN.contains(&format!(" {} ", name.to_ascii_uppercase())) {
        return wrong_count(&name.to_ascii_lowercase());
    }
    let mut arguments = String::new();
    for word in &command[1..] {
        if arguments.len() < 128 {
            let shown = &word[..word.len().min(128 - arguments.len())];
            arguments += &format!("'{}' ", String::from_utf8_lossy(shown));
        }
    }
    Reply::Error(format!("ERR unknown command '{name}', with args beginning with: {arguments}"))
}
