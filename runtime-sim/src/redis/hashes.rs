//! Commands for hashes.

use super::Reply;
use super::data::{Data, Hash, Replied, wrong_count};
use super::parse::{integer, number};

pub(super) fn call(data: &mut Data, name: &[u8], arguments: &[&[u8]]) -> Option<Replied> {
    Some(match (name, arguments) {
        (b"HSET", [key, pairs @ ..]) if pairs.len() >= 2 => set(data, key, pairs),
        (b"HSETNX", [key, field, value]) => set_new(data, key, field, value),
        (b"HGET", [key, field]) => read(data, key, |hash| bulk(hash, field)),
        (b"HMGET", [key, fields @ ..]) if !fields.is_empty() => read(data, key, |hash| {
            Reply::Array(fields.iter().map(|field| bulk(hash, field)).collect())
        }),
        (b"HGETALL", [key]) => read(data, key, |hash| Reply::Map(list(hash, true, true))),
        (b"HKEYS", [key]) => read(data, key, |hash| Reply::Array(list(hash, true, false))),
        (b"HVALS", [key]) => read(data, key, |hash| Reply::Array(list(hash, false, true))),
        (b"HLEN", [key]) => read(data, key, |hash| Reply::count(hash.map_or(0, Hash::len))),
        (b"HEXISTS", [key, field]) => read(data, key, |hash| {
            Reply::count(usize::from(hash.is_some_and(|hash| hash.get(field).is_some())))
        }),
        (b"HDEL", [key, fields @ ..]) if !fields.is_empty() => delete(data, key, fields),
        (b"HINCRBY", [key, field, by]) => integer(by).and_then(|by| add(data, key, field, by)),
        _ => return None,
    })
}

fn read(data: &mut Data, key: &[u8], f: impl FnOnce(Option<&Hash>) -> Reply) -> Replied {
    Ok(f(data.find::<Hash>(key)?.map(|hash| &*hash)))
}

fn bulk(hash: Option<&Hash>, field: &[u8]) -> Reply {
    Reply::bulk(hash.and_then(|hash| hash.get(field)).map(|value| &**value))
}

fn list(hash: Option<&Hash>, with_fields: bool, with_values: bool) -> Vec<Reply> {
    let entries = hash.into_iter().flat_map(Hash::iter);
    let entries = entries
        .flat_map(|(field, value)| [with_fields.then_some(field), with_values.then_some(value)]);
    entries.flatten().cloned().map(Reply::Bulk).collect()
}

fn set(data: &mut Data, key: &[u8], pairs: &[&[u8]]) -> Replied {
    if pairs.len() % 2 == 1 {
        return Err(wrong_count("hset"));
    }
    let hash = data.open::<Hash>(key)?;
    let added = pairs.chunks(2).filter(|pair| hash.insert(pair[0], pair[1].to_vec()).is_none());
    let added = added.count();
    data.changed(key);
    Ok(Reply::count(added))
}

fn set_new(data: &mut Data, key: &[u8], field: &[u8], value: &[u8]) -> Replied {
    if data.find::<Hash>(key)?.is_some_and(|hash| hash.get(field).is_some()) {
        return Ok(Reply::Integer(0));
    }
    set(data, key, &[field, value])
}

fn delete(data: &mut Data, key: &[u8], fields: &[&[u8]]) -> Replied {
    let Some(hash) = data.find::<Hash>(key)? else { return Ok(Reply::Integer(0)) };
    let count = fields.iter().filter(|field| hash.remove(field).is_some()).count();
    if count > 0 {
        data.changed(key);
    }
    Ok(Reply::count(count))
}

fn add(data: &mut Data, key: &[u8], field: &[u8], by: i64) -> Replied {
    let held = data.find::<Hash>(key)?.and_then(|hash| hash.get(field)).map(|value| number(value));
    let held =
        held.unwrap_or(Some(0)).ok_or_else(|| Reply::error("ERR hash value is not an integer"))?;
    let sum = held.checked_add(by);
    let sum = sum.ok_or_else(|| Reply::error("ERR increment or decrement would overflow"))?;
    set(data, key, &[field, sum.to_string().as_bytes()])?;
    Ok(Reply::Integer(sum))
}
