//! Consumer groups of streams, and their commands.

use std::collections::{BTreeMap, BTreeSet};

use super::data::{Data, Replied};
use super::parse::{SYNTAX, integer, number};
use super::streams::{Id, Stream, id_range};
use super::{Reply, claims};

/// Consumers that share the entries of a stream.
#[derive(Clone, Default)]
pub(super) struct Group {
    /// The last entry delivered to any consumer.
    pub(super) last: Id,
    /// The entries that were delivered and not acknowledged.
    pub(super) pending: BTreeMap<Id, Pending>,
    pub(super) consumers: BTreeSet<Vec<u8>>,
}

#[derive(Clone)]
pub(super) struct Pending {
    pub(super) consumer: Vec<u8>,
    /// When it was delivered, in milliseconds by the server's clock.
    pub(super) delivered: i64,
    pub(super) deliveries: i64,
}

pub(super) fn call(data: &mut Data, name: &[u8], arguments: &[&[u8]]) -> Option<Replied> {
    Some(match (name, arguments) {
        (b"XGROUP", [command, rest @ ..]) => manage(data, &command.to_ascii_uppercase(), rest)?,
        (b"XREADGROUP", arguments) if arguments.len() >= 6 => {
            Reading::parse(arguments).and_then(|reading| reading.run(data))
        }
        (b"XACK", [key, group, ids @ ..]) if !ids.is_empty() => acknowledge(data, key, group, ids),
        (b"XINFO", [command, key]) if command.eq_ignore_ascii_case(b"GROUPS") => list(data, key),
        (b"XPENDING", [key, group, options @ ..]) => pending(data, key, group, options),
        (b"XCLAIM", [key, group, consumer, idle, ids @ ..]) if !ids.is_empty() => {
            claims::claim(data, [key, group, consumer], idle, ids)
        }
        (b"XAUTOCLAIM", [key, group, consumer, idle, start, options @ ..]) => {
            claims::claim_next(data, [key, group, consumer], idle, start, options)
        }
        _ => return None,
    })
}

/// The stream and the group for a command that needs both.
pub(super) fn open<'a>(
    data: &'a mut Data,
    key: &[u8],
    group: &[u8],
    hint: &str,
) -> Result<&'a mut Stream, Reply> {
    let stream = data.find::<Stream>(key)?.filter(|stream| stream.groups.contains_key(group));
    stream.ok_or_else(|| no_group(key, group, hint))
}

fn known<'a>(data: &'a mut Data, key: &[u8], group: &[u8]) -> Result<&'a Group, Reply> {
    let known = data.find::<Stream>(key)?.and_then(|stream| stream.groups.get(group));
    known.ok_or_else(|| no_group(key, group, ""))
}

fn no_group(key: &[u8], group: &[u8], hint: &str) -> Reply {
    let key = String::from_utf8_lossy(key);
    let group = String::from_utf8_lossy(group);
    Reply::Error(format!("NOGROUP No such key '{key}' or consumer group '{group}'{hint}"))
}

fn manage(data: &mut Data, command: &[u8], arguments: &[&[u8]]) -> Option<Replied> {
    let (key, name, rest) = match (command, arguments) {
        (b"CREATE" | b"SETID", [key, name, id, rest @ ..]) => (key, name, (Some(*id), rest)),
        (b"DESTROY", [key, name]) => (key, name, (None, &[][..])),
        (b"CREATECONSUMER" | b"DELCONSUMER", [key, name, consumer]) => {
            (key, name, (Some(*consumer), &[][..]))
        }
        _ => return None,
    };
    let (argument, options) = rest;
    let argument = argument.unwrap_or_default();
    Some(match command {
        b"CREATE" => create(data, key, name, argument, options),
        _ => change(data, command, key, name, argument),
    })
}

fn list(data: &mut Data, key: &[u8]) -> Replied {
    let stream = data.find::<Stream>(key)?.ok_or_else(|| Reply::error("ERR no such key"))?;
    let groups = stream.groups.iter().map(|(name, group)| {
        let fields = [
            ("name", Reply::Bulk(name.clone())),
            ("consumers", Reply::count(group.consumers.len())),
            ("pending", Reply::count(group.pending.len())),
            ("last-delivered-id", group.last.reply()),
        ];
        let fields = fields.into_iter().flat_map(|(name, value)| [Reply::Bulk(name.into()), value]);
        Reply::Map(fields.collect())
    });
    Ok(Reply::Array(groups.collect()))
}

fn no_stream() -> Reply {
    Reply::error(
        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the \
         MKSTREAM option to create an empty stream automatically.",
    )
}

fn start(stream: Option<&Stream>, id: &[u8]) -> Result<Id, Reply> {
    match id {
        b"$" => Ok(stream.map_or(Id::default(), |stream| stream.last)),
        _ => Id::parse(id, 0),
    }
}

fn create(data: &mut Data, key: &[u8], name: &[u8], id: &[u8], options: &[&[u8]]) -> Replied {
    let mut creates = false;
    let mut left = options;
    while let [option, rest @ ..] = left {
        left = match (&*option.to_ascii_uppercase(), rest) {
            (b"MKSTREAM", _) => {
                creates = true;
                rest
            }
            (b"ENTRIESREAD", [count, rest @ ..]) => {
                integer(count)?;
                rest
            }
            _ => {
                return Err(Reply::error(
                    "ERR unknown subcommand or wrong number of arguments for 'CREATE'. Try XGROUP HELP.",
                ));
            }
        };
    }
    let stream = data.find::<Stream>(key)?;
    if stream.is_none() && !creates {
        return Err(no_stream());
    }
    let last = start(stream.as_deref(), id)?;
    if stream.is_some_and(|stream| stream.groups.contains_key(name)) {
        return Err(Reply::error("BUSYGROUP Consumer Group name already exists"));
    }
    let group = Group { last, ..Group::default() };
    data.open::<Stream>(key)?.groups.insert(name.to_vec(), group);
    data.changed(key);
    Ok(Reply::OK)
}

fn change(data: &mut Data, command: &[u8], key: &[u8], name: &[u8], argument: &[u8]) -> Replied {
    let stream = data.find::<Stream>(key)?.ok_or_else(no_stream)?;
    if command == b"DESTROY" {
        let is_removed = stream.groups.remove(name).is_some();
        if is_removed {
            data.changed(key);
        }
        return Ok(Reply::Integer(i64::from(is_removed)));
    }
    let last = if command == b"SETID" { Some(start(Some(stream), argument)) } else { None };
    let group = stream.groups.get_mut(name).ok_or_else(|| {
        let key = String::from_utf8_lossy(key);
        let name = String::from_utf8_lossy(name);
        Reply::Error(format!("NOGROUP No such consumer group '{name}' for key name '{key}'"))
    })?;
    Ok(match last {
        Some(last) => {
            group.last = last?;
            data.changed(key);
            Reply::OK
        }
        None if command == b"CREATECONSUMER" => {
            Reply::Integer(i64::from(group.consumers.insert(argument.to_vec())))
        }
        None => {
            group.consumers.remove(argument);
            let before = group.pending.len();
            group.pending.retain(|_, pending| pending.consumer != argument);
            Reply::count(before - group.pending.len())
        }
    })
}

/// A call of `XREADGROUP`.
struct Reading<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    count: usize,
    block: Option<u64>,
    is_acknowledged: bool,
    /// The keys, followed by one id for each.
    streams: &'a [&'a [u8]],
}

impl<'a> Reading<'a> {
    fn parse(arguments: &'a [&'a [u8]]) -> Result<Self, Reply> {
        let mut names = None;
        let mut reading = Self {
            group: b"",
            consumer: b"",
            count: usize::MAX,
            block: None,
            is_acknowledged: false,
            streams: &[],
        };
        let mut left = arguments;
        while let [option, rest @ ..] = left {
            left = match (&*option.to_ascii_uppercase(), rest) {
                (b"GROUP", [group, consumer, rest @ ..]) => {
                    names = Some((*group, *consumer));
                    rest
                }
                (b"COUNT", [count, rest @ ..]) => {
                    // Zero or a negative count means no limit.
                    let count = usize::try_from(integer(count)?).unwrap_or(0);
                    reading.count = if count == 0 { usize::MAX } else { count };
                    rest
                }
                (b"BLOCK", [millis, rest @ ..]) => {
                    let millis = number(millis).ok_or_else(|| {
                        Reply::error("ERR timeout is not an integer or out of range")
                    })?;
                    let millis = u64::try_from(millis);
                    reading.block =
                        Some(millis.map_err(|_| Reply::error("ERR timeout is negative"))?);
                    rest
                }
                (b"NOACK", _) => {
                    reading.is_acknowledged = true;
                    rest
                }
                (b"STREAMS", [_, ..]) => {
                    reading.streams = rest;
                    &[]
                }
                _ => return Err(Reply::error(SYNTAX)),
            };
        }
        if reading.streams.is_empty() {
            return Err(Reply::error(SYNTAX));
        }
        if reading.streams.len() % 2 == 1 {
            return Err(Reply::error(
                "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.",
            ));
        }
        let names = names.ok_or_else(|| Reply::error("ERR Missing GROUP option for XREADGROUP"));
        (reading.group, reading.consumer) = names?;
        Ok(reading)
    }

    fn run(&self, data: &mut Data) -> Replied {
        let (keys, ids) = self.streams.split_at(self.streams.len() / 2);
        let mut starts = Vec::new();
        for (key, id) in keys.iter().zip(ids) {
            open(data, key, self.group, " in XREADGROUP with GROUP option")?;
            starts.push(match *id {
                b">" => None,
                b"$" => {
                    return Err(Reply::error(
                        "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of \
                         this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID \
                         would just return an empty result set.",
                    ));
                }
                id => Some(Id::parse(id, 0)?),
            });
        }
        let mut found = Vec::new();
        for (key, start) in keys.iter().zip(starts) {
            let entries = match start {
                None => self.new_entries(data, key)?,
                Some(id) => Some(self.history(data, key, id)?),
            };
            if let Some(entries) = entries {
                found.push([Reply::Bulk(key.to_vec()), Reply::Array(entries)]);
            }
        }
        Ok(match data.has_resp3 {
            _ if found.is_empty() => Reply::NullArray,
            true => Reply::Map(found.into_iter().flatten().collect()),
            false => {
                Reply::Array(found.into_iter().map(|pair| Reply::Array(pair.into())).collect())
            }
        })
    }

    /// The entries that have never been delivered. `None` if there are none.
    fn new_entries(&self, data: &mut Data, key: &[u8]) -> Result<Option<Vec<Reply>>, Reply> {
        let now = data.now as i64;
        let Some(stream) = data.find::<Stream>(key)? else { return Ok(None) };
        let last = stream.groups.get(self.group).map_or(Id::MAX, |group| group.last);
        let ids = stream.after(last, self.count);
        let entries: Vec<_> = ids.iter().filter_map(|id| stream.reply(*id)).collect();
        if let (Some(group), Some(last)) = (stream.groups.get_mut(self.group), ids.last()) {
            group.last = *last;
            group.consumers.insert(self.consumer.to_vec());
            if !self.is_acknowledged {
                let consumer = self.consumer.to_vec();
                let pending = Pending { consumer, delivered: now, deliveries: 1 };
                for id in ids {
                    group.pending.insert(id, pending.clone());
                }
            }
        }
        Ok(Some(entries).filter(|entries| !entries.is_empty()))
    }

    /// The entries after `id` that this consumer has received but not acknowledged.
    fn history(&self, data: &mut Data, key: &[u8], id: Id) -> Result<Vec<Reply>, Reply> {
        let now = data.now as i64;
        let Some(stream) = data.find::<Stream>(key)? else { return Ok(Vec::new()) };
        let Some(mut group) = stream.groups.remove(self.group) else { return Ok(Vec::new()) };
        group.consumers.insert(self.consumer.to_vec());
        let pending = id.next().map(|next| group.pending.range_mut(next..));
        let own = pending.into_iter().flatten().filter(|(_, one)| one.consumer == self.consumer);
        let entries = own.take(self.count).map(|(id, one)| {
            let Some(entry) = stream.reply(*id) else {
                return Reply::Array(vec![id.reply(), Reply::NullArray]);
            };
            one.delivered = now;
            one.deliveries += 1;
            entry
        });
        let entries = entries.collect();
        stream.groups.insert(self.group.to_vec(), group);
        Ok(entries)
    }
}

/// How long a command blocks if there is nothing to return, in milliseconds. 0 means forever.
pub(super) fn waits(command: &[&[u8]]) -> Option<u64> {
    match command {
        [name, arguments @ ..] if name.eq_ignore_ascii_case(b"XREADGROUP") => {
            Reading::parse(arguments).ok()?.block
        }
        _ => None,
    }
}

fn acknowledge(data: &mut Data, key: &[u8], group: &[u8], ids: &[&[u8]]) -> Replied {
    let group = data.find::<Stream>(key)?.and_then(|stream| stream.groups.get_mut(group));
    let Some(group) = group else { return Ok(Reply::Integer(0)) };
    let ids: Vec<Id> = ids.iter().map(|id| Id::parse(id, 0)).collect::<Result<_, _>>()?;
    Ok(Reply::count(ids.iter().filter(|id| group.pending.remove(id).is_some()).count()))
}

fn pending(data: &mut Data, key: &[u8], group: &[u8], options: &[&[u8]]) -> Replied {
    let now = data.now as i64;
    let (least, options) = match options {
        [] => return summary(known(data, key, group)?),
        [name, least, rest @ ..] if name.eq_ignore_ascii_case(b"IDLE") => (integer(least)?, rest),
        _ => (0, options),
    };
    let (ids, count, consumer) = match options {
        [first, last, count, consumer @ ..] if consumer.len() <= 1 => {
            let count = usize::try_from(integer(count)?).unwrap_or(0);
            (id_range(first, last)?, count, consumer.first())
        }
        _ => return Err(Reply::error(SYNTAX)),
    };
    let group = known(data, key, group)?;
    if ids.is_empty() {
        return Ok(Reply::Array(Vec::new()));
    }
    let idle = |one: &Pending| now.saturating_sub(one.delivered);
    let found = group.pending.range(ids).filter(|(_, one)| {
        idle(one) >= least && consumer.is_none_or(|consumer| one.consumer == *consumer)
    });
    let found = found.take(count).map(|(id, one)| {
        let consumer = Reply::Bulk(one.consumer.clone());
        let deliveries = Reply::Integer(one.deliveries);
        Reply::Array(vec![id.reply(), consumer, Reply::Integer(idle(one)), deliveries])
    });
    Ok(Reply::Array(found.collect()))
}

/// The number of pending entries, the first and the last one, and the number for each consumer.
fn summary(group: &Group) -> Replied {
    let first = group.pending.first_key_value().map_or(Reply::Null, |(id, _)| id.reply());
    let last = group.pending.last_key_value().map_or(Reply::Null, |(id, _)| id.reply());
    let mut counts = BTreeMap::<&[u8], usize>::new();
    for one in group.pending.values() {
        *counts.entry(&one.consumer).or_default() += 1;
    }
    let counts = counts.into_iter().map(|(consumer, count)| {
        Reply::Array(vec![Reply::bulk(Some(consumer)), Reply::Bulk(count.to_string().into())])
    });
    let counts =
        if group.pending.is_empty() { Reply::NullArray } else { Reply::Array(counts.collect()) };
    Ok(Reply::Array(vec![Reply::count(group.pending.len()), first, last, counts]))
}
