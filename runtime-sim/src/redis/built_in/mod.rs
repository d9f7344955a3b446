//! Rust copies of the `mtaio-redis` scripts, for builds without the `lua` feature. They spare users
//! a C compiler.

use std::str;

use super::{Reply, ScriptCall};

type BuiltIn = fn(&mut ScriptCall<'_>) -> Reply;

/// Finds a function by the SHA-1 of its script.
pub(super) fn find(sha1: &str) -> Option<BuiltIn> {
    match sha1 {
        "3b6eb6d4891c02b33c5065b1f134447a64906801" => Some(change_if),
        "b9edc3479d326bd034284fb084daf70a26f864ba" => Some(take_tokens),
        "6a15325a061fb9a3b6f299ba3ad53614e8ea10fe" => Some(adjust_tokens),
        "28124e460b307b61fe510481a771bd16c40071da" => Some(share_permits),
        "22cf022ded3809dd97d1828e92b462620b77880c" => Some(lowest_settings),
        "b666a33a63f17236561c5cddc01a5888f523db9d" => Some(hold),
        "a88165e02fab3c28ae560d79187ce453a8ff1249" => Some(may_evict),
        _ => None,
    }
}

/// Changes a value if it matches the expected one.
fn change_if(call: &mut ScriptCall<'_>) -> Reply {
    let ([key], [expected, change, rest @ ..]) = (call.keys, call.arguments) else {
        return wrong_arguments();
    };
    match call.call(&[b"GET", key]) {
        Reply::Bulk(held) if held == *expected => {}
        error @ Reply::Error(_) => return error,
        _ => return Reply::Integer(0),
    }
    match call.call(&[&[*change, *key][..], rest].concat()) {
        error @ Reply::Error(_) => error,
        _ => Reply::Integer(1),
    }
}

/// The stored state of a shared rate limit, brought up to date. Times are in microseconds.
#[derive(Default)]
struct Bucket {
    debt: f64,
    /// When it was stored.
    written: f64,
    has_pause_mark: bool,
    /// The time left of a suspension.
    suspension: f64,
}

impl Bucket {
    /// Returns `None` if the key holds something else.
    fn read(call: &mut ScriptCall<'_>, key: &[u8], rate: f64, now: f64) -> Option<Self> {
        let held = match call.call(&[b"GET", key]) {
            Reply::Bulk(held) => held,
            Reply::Error(_) => return None,
            _ => return Some(Self::default()),
        };
        let [mut missing, written] = numbers(held.split(|byte| *byte == b' '))?;
        let (held, elapsed) = (str::from_utf8(&held).ok()?, f64::max(now - written, 0.0));
        let (mut has_pause_mark, mut suspension) = (held.starts_with('+'), 0.0);
        if let Some((number, _)) = held.split_once("e0 ") {
            let (_, decimals) = number.split_once('.')?;
            let (length, millionths) = decimals.get(15..)?.split_at_checked(10)?;
            suspension = f64::max(length.parse::<f64>().ok()? - elapsed, 0.0);
            (missing, has_pause_mark) = (millionths.parse::<f64>().ok()? / 1e6, false);
        }
        let debt = f64::max(missing - elapsed * rate, 0.0);
        Some(Self { debt, written, has_pause_mark, suspension })
    }

    fn write(&self, call: &mut ScriptCall<'_>, key: &[u8], [rate, burst, now]: [f64; 3]) {
        let Self { debt, has_pause_mark, suspension, .. } = *self;
        let (shown, entry) = if suspension > 0.0 {
            let (shown, millionths) =
                (debt.max(burst - 1.0 + suspension * rate), (debt * 1e6).floor());
            (shown, format!("+{shown:.15}{suspension:010.0}{millionths:.0}e0 {now}"))
        } else {
            (debt, format!("{}{debt} {now}", if has_pause_mark { "+" } else { "" }))
        };
        let ttl = (shown / rate / 1_000.0).ceil() + 1.0;
        call.call(&[b"SET", key, entry.as_bytes(), b"PX", ttl.to_string().as_bytes()]);
    }
}

/// Takes tokens from a shared rate limit.
fn take_tokens(call: &mut ScriptCall<'_>) -> Reply {
    let ([key], Some([rate, burst, wanted, least, spare, ahead])) =
        (call.keys, numbers(call.arguments.iter().copied()))
    else {
        return wrong_arguments();
    };
    let now = call.data.time.as_micros() as f64;
    let Some(bucket) = Bucket::read(call, key, rate, now) else {
        return Reply::error("WRONGTYPE the key holds no rate limit");
    };
    let Bucket { debt, written, suspension, .. } = bucket;

    let free = burst - debt + 0.000_001;
    let mut taken = wanted.min((free + ahead * rate).floor());
    if taken == wanted {
        taken = taken.max(free.floor().min(wanted + spare));
    }
    if taken < least || suspension > 0.0 {
        taken = 0.0;
    }
    let first = ((debt + 1.0 - burst) / rate).floor();
    if taken > 0.0 || now < written {
        let bucket = Bucket { debt: debt + taken, has_pause_mark: false, ..bucket };
        bucket.write(call, key, [rate, burst, now]);
    }
    Reply::Array([taken, first, suspension].map(|number| Reply::Integer(number as i64)).into())
}

/// Charges, refunds, pauses or suspends a shared rate limit.
fn adjust_tokens(call: &mut ScriptCall<'_>) -> Reply {
    // The last argument is optional.
    let arguments = call.arguments.iter().copied().chain([&b"0"[..]]).take(5);
    let ([key], Some([rate, burst, change, mut pause, suspension])) =
        (call.keys, numbers(arguments))
    else {
        return wrong_arguments();
    };
    let now = call.data.time.as_micros() as f64;
    let Some(bucket) = Bucket::read(call, key, rate, now) else {
        return Reply::error("WRONGTYPE the key holds no rate limit");
    };
    let (mut debt, mut suspension) = (bucket.debt, bucket.suspension.max(suspension));
    let mut is_paused = bucket.has_pause_mark && debt > burst - 1.0;

    if change > 0.0 || !is_paused {
        debt = f64::max(debt + change, 0.0);
    }
    if pause > 0.0 || is_paused {
        (pause, suspension) = (pause.max(suspension), 0.0);
    }
    if pause > 0.0 {
        (debt, is_paused) = (debt.max(burst - 1.0 + pause * rate), true);
    }
    debt = debt.min(burst + 3.15e15 * rate);
    let bucket = Bucket { debt, has_pause_mark: is_paused, suspension, ..bucket };
    bucket.write(call, key, [rate, burst, now]);
    Reply::Array(vec![Reply::Integer(((debt + 1.0 - burst) / rate).floor() as i64)])
}

/// Divides the permits of a shared concurrency limit. The key holds a line for each instance, whereas a real server
/// uses a hash.
fn share_permits(call: &mut ScriptCall<'_>) -> Reply {
    let ([key], [id, rest @ ..]) = (call.keys, call.arguments) else { return wrong_arguments() };
    let Some([used, wanted, least, limit, ttl]) = numbers(rest.iter().copied()) else {
        return wrong_arguments();
    };
    let now = call.data.time.as_millis() as f64;
    let held = match call.call(&[b"GET", key]) {
        Reply::Bulk(held) => held,
        error @ Reply::Error(_) => return error,
        _ => Vec::new(),
    };
    let mut entries = Vec::new();
    let (mut others, mut latest) = (0.0, now + ttl);
    let mut wants = vec![(wanted, *id)];
    for line in held.trim_ascii_end().split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        let mut words = line.split(|byte| *byte == b' ');
        let name = words.next().unwrap_or_default();
        let Some([holds, wish, mut ends]) = numbers(words) else {
            return Reply::error("WRONGTYPE the key holds no concurrency limit");
        };
        if ends > now + 10.0 * ttl {
            ends = now + ttl; // The clock went back.
        }
        if name != *id && ends > now {
            entries.extend([name, format!(" {holds} {wish} {ends}\n").as_bytes()].concat());
            others += holds;
            latest = latest.max(ends);
            let has_stopped_asking = ends - ttl + 2_000.0 < now;
            wants.push((if has_stopped_asking { f64::min(wish, holds) } else { wish }, name));
        }
    }
    let mut share = share_of(id, wanted, limit, now, wants);
    if wanted > share && used == 0.0 && share > 0.0 {
        share = share.max(least);
    }

    let mut allowed = wanted.min(share).min(limit - others).max(0.0);
    if allowed < least {
        allowed = allowed.min(used);
    }
    if wanted > 0.0 {
        entries.extend_from_slice(id);
        let entry = format!(" {} {wanted} {}\n", allowed.max(used), now + ttl);
        entries.extend_from_slice(entry.as_bytes());
    }
    if entries.is_empty() {
        call.call(&[b"DEL", key]);
    } else {
        call.call(&[b"SET", key, &entries, b"PX", (latest - now).to_string().as_bytes()]);
    }
    Reply::Array(vec![Reply::Integer(allowed as i64)])
}

/// An instance's share: small demands are met in full, and the other instances split the rest equally. The remainder
/// rotates among them every second.
fn share_of(id: &[u8], wanted: f64, limit: f64, now: f64, mut wants: Vec<(f64, &[u8])>) -> f64 {
    wants.sort_by(|a, b| a.0.total_cmp(&b.0).then_with(|| a.1.cmp(b.1)));
    let (mut left, mut rest) = (limit, &wants[..]);
    while let [(smallest, _), others @ ..] = rest {
        if *smallest > (left / rest.len() as f64).floor() {
            break;
        }
        left -= smallest;
        rest = others;
    }
    let count = rest.len() as f64;
    let equal = (left / count).floor();
    if rest.is_empty() || wanted <= equal {
        return wanted;
    }
    let before = rest.iter().filter(|(_, other)| *other < id).count() as f64;
    let more = left % count;
    let turn = (before - (now / 1_000.0).floor() * more).rem_euclid(count);
    if turn < more { equal + 1.0 } else { equal }
}

/// Compares the settings of all instances that use a limit, and returns the lowest.
fn lowest_settings(call: &mut ScriptCall<'_>) -> Reply {
    let ([key], [rate, burst, ttl]) = (call.keys, call.arguments) else {
        return wrong_arguments();
    };
    let Some([mut lowest, mut least, age]) = numbers([*rate, *burst, *ttl].into_iter()) else {
        return wrong_arguments();
    };
    let now = call.data.time.as_millis() as f64;
    let mut lines = vec![[rate, &b" "[..], burst, format!(" {now}\n").as_bytes()].concat()];
    let held = match call.call(&[b"GET", key]) {
        Reply::Bulk(held) => held,
        error @ Reply::Error(_) => return error,
        _ => Vec::new(),
    };
    for line in held.split_inclusive(|byte| *byte == b'\n') {
        let words: Vec<&[u8]> = line.trim_ascii_end().split(|byte| *byte == b' ').collect();
        let [r, b, _] = words[..] else { continue };
        let Some([other_rate, other_burst, at]) = numbers(words.iter().copied()) else { continue };
        let is_own = [r, b] == [*rate, *burst];
        let at = f64::min(at, now);
        if !is_own && at + age > now && lines.len() < 32 {
            lines.push([r, b" ", b, format!(" {at}\n").as_bytes()].concat());
            lowest = f64::min(lowest, other_rate);
            least = f64::min(least, other_burst);
        }
    }
    call.call(&[b"SET", key, &lines.concat(), b"PX", ttl]);
    // Split the number into an integer mantissa and a binary exponent, like `math.frexp`.
    let (fraction, exponent) = (lowest.to_bits() & ((1 << 52) - 1), lowest.to_bits() >> 52);
    let whole = (1 << 52 | fraction) as i64;
    let numbers = [whole, exponent as i64 - 1_075, least as i64];
    Reply::Array(numbers.map(Reply::Integer).into())
}

/// The stored state of a lease.
#[derive(Default)]
struct Lease {
    fence: f64,
    ends: f64,
    holder: String,
    /// `None` if the key has no `;`, which is how a lease without queueing is stored.
    queue: Option<String>,
    ttl: f64,
}

impl Lease {
    fn parse(stored: &[u8]) -> Option<Self> {
        let words: Vec<&str> = str::from_utf8(stored).ok()?.split(' ').collect();
        let [fence, ends, field, ttl] = words[..] else { return None };
        let [fence, ends, ttl] = numbers([fence, ends, ttl].into_iter().map(str::as_bytes))?;
        let (holder, queue) = field.split_once(';').map_or((field, None), |(a, b)| (a, Some(b)));
        Some(Self { fence, ends, holder: holder.into(), queue: queue.map(Into::into), ttl })
    }

    /// Returns the live waiters other than `id`, and the index of `id` among them.
    fn waiters(&self, id: &str, now: f64) -> (Vec<String>, usize) {
        let (mut waiters, mut place) = (Vec::new(), None);
        let items = self.queue.as_deref().unwrap_or_default().split_terminator(',');
        for (name, expiry) in items.filter_map(|item| item.split_once('=')) {
            if name == id {
                place = Some(waiters.len());
            } else if expiry.parse().is_ok_and(|at: f64| at > now && at <= now + 10_000.0) {
                waiters.push(format!("{name}={expiry},"));
            }
        }
        let place = place.unwrap_or(waiters.len());
        (waiters, place)
    }
}

/// Acquires, renews or releases a lease.
fn hold(call: &mut ScriptCall<'_>) -> Reply {
    let ([key], [id, rest @ ..]) = (call.keys, call.arguments) else { return wrong_arguments() };
    let rest = rest.iter().copied().chain([&b"0"[..]]).take(4);
    let (Ok(id), Some([mut fence, ttl, retention, queue_for])) =
        (str::from_utf8(id), numbers(rest))
    else {
        return wrong_arguments();
    };
    let (now, micros) = (call.data.time.as_millis() as f64, call.data.time.as_micros() as f64);
    let reply = |fence: f64, left: f64| {
        Reply::Array(vec![Reply::Integer(fence as i64), Reply::Integer(left.max(0.0) as i64)])
    };
    let mut lease = match call.call(&[b"GET", key]) {
        Reply::Bulk(stored) => match Lease::parse(&stored) {
            Some(lease) => lease,
            None => return Reply::error("WRONGTYPE the key holds no lease"),
        },
        error @ Reply::Error(_) => return error,
        _ if ttl == 0.0 => return reply(0.0, 0.0),
        _ => Lease::default(),
    };
    let (mut waiters, place) = lease.waiters(id, now);
    let is_own = lease.holder == id;
    if fence > 0.0 {
        if !is_own || lease.fence != fence {
            return reply(0.0, 0.0);
        }
    } else if ttl == 0.0 {
        if is_own {
            lease.ends = lease.ends.min(now);
        }
    } else if is_own && lease.ends > now {
        fence = lease.fence;
    } else if lease.ends > now || queue_for > 0.0 && place > 0 {
        let is_ahead = lease.ends > now + lease.ttl; // The clock went back.
        lease.ends = lease.ends.min(now + lease.ttl);
        if queue_for > 0.0 && lease.queue.is_some() && waiters.len() < 32 {
            waiters.insert(place, format!("{id}={},", now + queue_for));
        } else if !is_ahead {
            return reply(0.0, lease.ends - now);
        }
    } else {
        fence = f64::max(lease.fence + 1.0, micros);
    }
    if fence > 0.0 {
        let queue = Some(String::new());
        lease = Lease { fence, ends: now + ttl, holder: id.into(), queue, ttl };
    }
    let Lease { fence: last, ends, holder, queue, ttl } = lease;
    let separator = if queue.is_some() { ";" } else { "" };
    let entry = format!("{last} {ends} {holder}{separator}{} {ttl}", waiters.concat());
    let expiry = f64::max(f64::max(ends - now, 0.0) + retention, 1.0).to_string();
    call.call(&[b"SET", key, entry.as_bytes(), b"PX", expiry.as_bytes()]);
    reply(fence, ends - now)
}

/// Reports that the server loses no keys.
fn may_evict(_: &mut ScriptCall<'_>) -> Reply {
    Reply::Array(vec![Reply::Integer(0); 5])
}

fn numbers<'a, const N: usize>(words: impl Iterator<Item = &'a [u8]>) -> Option<[f64; N]> {
    let number = |word| str::from_utf8(word).ok()?.parse().ok();
    words.map(number).collect::<Option<Vec<f64>>>()?.try_into().ok()
}

fn wrong_arguments() -> Reply {
    Reply::error("ERR wrong number of arguments for the script")
}

#[cfg(test)]
mod tests;
