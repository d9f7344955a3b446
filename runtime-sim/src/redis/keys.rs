//! Commands for keys with values of any type, and for the server.

use super::Reply;
use super::data::{Change, Content, Data, Replied};
use super::parse::{self, SYNTAX, integer};

pub(super) fn call(data: &mut Data, name: &[u8], arguments: &[&[u8]]) -> Option<Replied> {
    Some(match (name, arguments) {
        (b"PING", []) => Ok(Reply::Status("PONG")),
        (b"PING" | b"ECHO", [text]) => Ok(Reply::Bulk(text.to_vec())),
        (b"TIME", []) => {
            let text = |number: u64| Reply::Bulk(number.to_string().into());
            let micros = data.time.subsec_micros().into();
            Ok(Reply::Array(vec![text(data.time.as_secs()), text(micros)]))
        }
        (b"INFO", sections) if sections.iter().all(|name| name.eq_ignore_ascii_case(b"memory")) => {
            Ok(Reply::Bulk(b"# Memory\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction\r\n".into()))
        }
        (b"DEL" | b"UNLINK", [_, ..]) => {
            Ok(Reply::count(arguments.iter().filter(|key| data.remove(key)).count()))
        }
        (b"EXISTS", [_, ..]) => {
            Ok(Reply::count(arguments.iter().filter(|key| data.live(key).is_some()).count()))
        }
        (b"TYPE", [key]) => Ok(Reply::Status(kind(data, key))),
        (b"EXPIRE", [key, time, options @ ..]) => expire(data, "expire", key, time, options),
        (b"PEXPIRE", [key, time, options @ ..]) => expire(data, "pexpire", key, time, options),
        (b"EXPIREAT", [key, time, options @ ..]) => expire(data, "expireat", key, time, options),
        (b"PEXPIREAT", [key, time, options @ ..]) => expire(data, "pexpireat", key, time, options),
        (b"PERSIST", [key]) => {
            let ends = data.live(key).and_then(|value| value.ends.take());
            if ends.is_some() {
                data.changed(key);
            }
            Ok(Reply::Integer(i64::from(ends.is_some())))
        }
        (b"TTL", [key]) => Ok(Reply::Integer(match left(data, key) {
            left @ ..0 => left,
            left => left.saturating_add(500) / 1_000,
        })),
        (b"PTTL", [key]) => Ok(Reply::Integer(left(data, key))),
        (b"DBSIZE", []) => {
            remove_expired(data);
            Ok(Reply::count(data.keys.len()))
        }
        (b"FLUSHDB" | b"FLUSHALL", _) => {
            drop(std::mem::take(&mut data.keys));
            data.changes.push(Change::All);
            Ok(Reply::OK)
        }
        (b"KEYS", [pattern]) => {
            remove_expired(data);
            let keys = data.keys.iter().filter(|(key, _)| parse::matches(pattern, key));
            Ok(Reply::Array(keys.map(|(key, _)| Reply::Bulk(key.clone())).collect()))
        }
        (b"SCAN", [cursor, options @ ..]) => scan(data, cursor, options),
        _ => return None,
    })
}

fn kind(data: &mut Data, key: &[u8]) -> &'static str {
    match data.live(key).map(|value| &value.content) {
        None => "none",
        Some(Content::Text(_)) => "string",
        Some(Content::Hash(_)) => "hash",
        Some(Content::List(_)) => "list",
        Some(Content::Sorted(_)) => "zset",
        Some(Content::Stream(_)) => "stream",
    }
}

fn remove_expired(data: &mut Data) {
    let now = data.now;
    let expired = data.keys.iter().filter(|(_, value)| value.ends.is_some_and(|at| at <= now));
    let expired: Vec<_> = expired.map(|(key, _)| key.clone()).collect();
    for key in expired {
        let _removed = data.live(&key);
    }
}

/// The instant at which a value expires, on the server's own clock. `time` is in seconds or milliseconds, and relative
/// to now or to 1970, depending on the command.
pub(super) fn end(
    data: &Data,
    command: &str,
    time: i64,
    unit: i64,
    is_absolute: bool,
) -> Result<u64, Reply> {
    let refused = || Reply::Error(format!("ERR invalid expire time in '{command}' command"));
    let since_1970 = i64::try_from(data.time.as_millis()).unwrap_or(i64::MAX);
    let base = if is_absolute { 0 } else { since_1970 };
    let at = time.checked_mul(unit).and_then(|time| time.checked_add(base)).ok_or_else(refused)?;
    Ok(data.now.saturating_add_signed(at.saturating_sub(since_1970)))
}

fn expire(data: &mut Data, name: &str, key: &[u8], time: &[u8], options: &[&[u8]]) -> Replied {
    let upper: Vec<_> = options.iter().map(|option| option.to_ascii_uppercase()).collect();
    if let Some(at) = upper.iter().position(|one| !matches!(&**one, b"NX" | b"XX" | b"GT" | b"LT"))
    {
        let option = String::from_utf8_lossy(options[at]);
        return Err(Reply::Error(format!("ERR Unsupported option {option}")));
    }
    let has = |name: &[u8]| upper.iter().any(|option| option == name);
    let (nx, xx, gt, lt) = (has(b"NX"), has(b"XX"), has(b"GT"), has(b"LT"));
    if nx && (xx || gt || lt) {
        let message = "ERR NX and XX, GT or LT options at the same time are not compatible";
        return Err(Reply::error(message));
    }
    if gt && lt {
        return Err(Reply::error("ERR GT and LT options at the same time are not compatible"));
    }
    let unit = if name.starts_with('p') { 1 } else { 1_000 };
    let ends = end(data, name, integer(time)?, unit, name.ends_with("at"))?;
    let now = data.now;
    let Some(value) = data.live(key) else { return Ok(Reply::Integer(0)) };
    // A value without an expiry is treated as expiring later than any other.
    let held = value.ends;
    let is_refused = (nx && held.is_some())
        || (xx && held.is_none())
        || (gt && held.is_none_or(|held| ends <= held))
        || (lt && held.is_some_and(|held| ends >= held));
    if is_refused {
        return Ok(Reply::Integer(0));
    }
    value.ends = Some(ends);
    if ends <= now {
        data.keys.remove(key);
    }
    data.changed(key);
    Ok(Reply::Integer(1))
}

/// The milliseconds until a key expires; -1 if it does not expire, and -2 if it does not exist.
fn left(data: &mut Data, key: &[u8]) -> i64 {
    let now = data.now;
    match data.live(key).map(|value| value.ends) {
        None => -2,
        Some(None) => -1,
        Some(Some(ends)) => i64::try_from(ends - now).unwrap_or(i64::MAX),
    }
}

/// Scans the keys after a cursor, which is the position of the last key visited.
fn scan(data: &mut Data, cursor: &[u8], options: &[&[u8]]) -> Replied {
    let cursor = std::str::from_utf8(cursor).ok().and_then(|cursor| cursor.parse::<u64>().ok());
    let cursor = cursor.ok_or_else(|| Reply::error("ERR invalid cursor"))?;
    let mut pattern: &[u8] = b"*";
    let mut count = 10;
    let mut wanted = None;
    for pair in options.chunks(2) {
        match (&*pair[0].to_ascii_uppercase(), pair.get(1)) {
            (b"MATCH", Some(text)) => pattern = text,
            (b"COUNT", Some(text)) => {
                let number = usize::try_from(integer(text)?).unwrap_or(0);
                if number == 0 {
                    return Err(Reply::error(SYNTAX));
                }
                count = number;
            }
            (b"TYPE", Some(text)) => wanted = Some(text.to_ascii_lowercase()),
            _ => return Err(Reply::error(SYNTAX)),
        }
    }
    let after = data.keys.after(cursor).map(|(place, key)| (place, key.clone()));
    let mut seen: Vec<_> = after.take(count.saturating_add(1)).collect();
    let has_more = seen.len() > count;
    seen.truncate(count);
    let next = seen.last().filter(|_| has_more).map_or(0, |(place, _)| *place);
    let mut found = Vec::new();
    for (_, key) in seen {
        let has_kind = wanted.as_ref().is_none_or(|wanted| kind(data, &key).as_bytes() == wanted);
        if has_kind && parse::matches(pattern, &key) && data.live(&key).is_some() {
            found.push(Reply::Bulk(key));
        }
    }
    Ok(Reply::Array(vec![Reply::Bulk(next.to_string().into()), Reply::Array(found)]))
}
