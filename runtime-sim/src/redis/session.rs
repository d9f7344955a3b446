use std::collections::{BTreeMap, BTreeSet};
use std::str;
use std::task::Waker;

use super::Reply;
use super::data::{Change, Data};
use super::parse::number;

/// The state of a connection that other connections can change.
#[derive(Default)]
pub(super) struct Session {
    /// The address of the client.
    address: String,
    pub(super) has_resp3: bool,
    /// Out-of-band push messages.
    pub(super) pushes: Vec<u8>,
    pub(super) waker: Option<Waker>,
    pub(super) is_killed: bool,
    /// Whether the client's last command is still waiting for its reply.
    pub(super) is_waiting: bool,
    name: Vec<u8>,
    tracking: Option<Tracking>,
}

/// The keys whose changes are reported.
struct Tracking {
    prefixes: Vec<Vec<u8>>,
    /// Whether the client's own changes are left out.
    skips_own: bool,
    /// The tracked keys that have been given an expiry, by its time in milliseconds. `None` until
    /// the existing keys have been listed.
    expiries: Option<BTreeSet<(u64, Vec<u8>)>>,
}

impl Session {
    pub(super) fn new(address: String) -> Self {
        Self { address, ..Self::default() }
    }

    /// Records when the tracked keys among `changes` expire.
    pub(super) fn note_expiries(&mut self, data: &Data, changes: &[Change]) {
        let Some(Tracking { prefixes, expiries, .. }) = &mut self.tracking else { return };
        let expiry = |key: &Vec<u8>| {
            let ends = data.keys.get(key)?.ends?;
            prefixes.iter().any(|prefix| key.starts_with(prefix)).then(|| (ends, key.clone()))
        };
        let existing = || data.keys.iter().filter_map(|(key, _)| expiry(key)).collect();
        let changed = changes.iter().filter_map(|change| match change {
            Change::Key(key) => expiry(key),
            Change::Expired(_) | Change::All => None,
        });
        expiries.get_or_insert_with(existing).extend(changed);
    }

    /// The earliest time at which a tracked key may expire, in milliseconds.
    pub(super) fn next_expiry(&self) -> Option<u64> {
        Some(self.tracking.as_ref()?.expiries.as_ref()?.first()?.0)
    }

    /// Takes a tracked key that may have expired by `now`.
    pub(super) fn pop_expired(&mut self, now: u64) -> Option<Vec<u8>> {
        self.next_expiry().filter(|ends| *ends <= now)?;
        Some(self.tracking.as_mut()?.expiries.as_mut()?.pop_first()?.1)
    }

    /// Queues invalidation messages for the tracked keys that changed. Returns the client's waker if any were queued,
    /// or if the connection was killed.
    pub(super) fn report(&mut self, changes: &[Change], is_own: bool) -> Option<Waker> {
        if self.is_killed {
            return self.waker.take();
        }
        let tracking = self.tracking.as_ref().filter(|_| !changes.is_empty())?;
        let mut messages = Vec::new();
        if changes.iter().any(|change| matches!(change, Change::All)) {
            messages.push(Reply::Null);
        }
        // Like a real server, send one message per prefix, with the keys sorted.
        for prefix in &tracking.prefixes {
            let keys = changes.iter().filter_map(|change| match change {
                Change::Key(_) if is_own && tracking.skips_own => None,
                Change::Key(key) | Change::Expired(key) => Some(key),
                Change::All => None,
            });
            let keys: BTreeSet<_> = keys.filter(|key| key.starts_with(prefix)).collect();
            if !keys.is_empty() {
                messages.push(Reply::Array(keys.into_iter().cloned().map(Reply::Bulk).collect()));
            }
        }
        for keys in &messages {
            self.pushes.extend_from_slice(b">2\r\n$10\r\ninvalidate\r\n");
            keys.write(true, &mut self.pushes);
        }
        if messages.is_empty() { None } else { self.waker.take() }
    }

    /// Replies to a blocked command. Returns the client's waker.
    pub(super) fn end_wait(&mut self, reply: &Reply) -> Option<Waker> {
        self.is_waiting = false;
        reply.write(self.has_resp3, &mut self.pushes);
        self.waker.take()
    }
}

/// Executes a connection command. Returns `None` for any other command.
pub(super) fn call(
    sessions: &mut BTreeMap<u64, Session>,
    id: u64,
    command: &[&[u8]],
) -> Option<Reply> {
    let upper: Vec<Vec<u8>> = command.iter().map(|word| word.to_ascii_uppercase()).collect();
    let upper: Vec<&[u8]> = upper.iter().map(Vec::as_slice).collect();
    let session = sessions.get_mut(&id)?;
    Some(match upper[..] {
        [b"HELLO", ..] => greet(session, id, &upper[1..], &command[1..]),
        [b"AUTH", _] => Reply::error(
            "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
             configuration is correct?",
        ),
        [b"AUTH", _, _] => match command[1] {
            b"default" => Reply::OK,
            _ => Reply::error(WRONG_PASSWORD),
        },
        [b"SELECT", b"0"] => Reply::OK,
        [b"SELECT", _] => Reply::error("ERR DB index is out of range"),
        [b"CLIENT", b"ID"] => Reply::Integer(id as i64),
        [b"CLIENT", b"INFO"] => {
            let (address, name) = (&session.address, String::from_utf8_lossy(&session.name));
            Reply::Bulk(format!("id={id} addr={address} name={name}\n").into())
        }
        [b"CLIENT", b"SETNAME", _] => match is_name(command[2]) {
            true => {
                session.name = command[2].to_vec();
                Reply::OK
            }
            false => Reply::error(WRONG_NAME),
        },
        [b"CLIENT", b"SETINFO", _, _] => Reply::OK,
        [b"CLIENT", b"KILL", b"ID", other, ..] => {
            // After a restart, the id may belong to a different connection.
            let address = match upper[4..] {
                [b"ADDR", _] => Some(command[5]),
                _ => None,
            };
            let other = str::from_utf8(other).ok().and_then(|id| id.parse::<u64>().ok());
            let other = other.filter(|other| *other != id);
            let killed = other.and_then(|other| sessions.get_mut(&other)).filter(|killed| {
                address.is_none_or(|address| address == killed.address.as_bytes())
            });
            let count = i64::from(killed.is_some());
            if let Some(killed) = killed {
                killed.is_killed = true;
            }
            Reply::Integer(count)
        }
        [b"CLIENT", b"TRACKING", b"OFF"] => {
            session.tracking = None;
            Reply::OK
        }
        [b"CLIENT", b"TRACKING", b"ON", ..] => track(session, &upper[3..], &command[3..]),
        _ => return None,
    })
}

fn track(session: &mut Session, options: &[&[u8]], given: &[&[u8]]) -> Reply {
    if !options.contains(&&b"BCAST"[..]) || !session.has_resp3 {
        return Reply::error("ERR only `BCAST` is simulated, and only with RESP3");
    }
    let after = |at: usize| at > 0 && options[at - 1] == b"PREFIX";
    let mut prefixes: Vec<Vec<u8>> =
        (0..given.len()).filter(|&at| after(at)).map(|at| given[at].to_vec()).collect();
    if prefixes.is_empty() {
        prefixes.push(Vec::new());
    }
    prefixes.sort_unstable();
    let skips_own = options.contains(&&b"NOLOOP"[..]);
    session.tracking = Some(Tracking { prefixes, skips_own, expiries: None });
    Reply::OK
}

const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const WRONG_NAME: &str = "ERR Client names cannot contain spaces, newlines or special characters.";

fn is_name(name: &[u8]) -> bool {
    name.iter().all(|byte| (b'!'..=b'~').contains(byte))
}

/// Executes `HELLO`. The user `default` has no password, so any password is accepted.
fn greet(session: &mut Session, id: u64, upper: &[&[u8]], given: &[&[u8]]) -> Reply {
    let has_resp3 = match upper.first() {
        None => session.has_resp3,
        Some(&b"2") => false,
        Some(&b"3") => true,
        Some(version) if number(version).is_none() => {
            return Reply::error("ERR Protocol version is not an integer or out of range");
        }
        Some(_) => return Reply::error("NOPROTO unsupported protocol version"),
    };
    let mut name = None;
    let mut at = 1;
    while at < upper.len() {
        at += match upper[at..] {
            [b"AUTH", _, _, ..] if given[at + 1] == b"default" => 3,
            [b"AUTH", _, _, ..] => return Reply::error(WRONG_PASSWORD),
            [b"SETNAME", _, ..] if is_name(given[at + 1]) => {
                name = Some(given[at + 1].to_vec());
                2
            }
            [b"SETNAME", _, ..] => return Reply::error(WRONG_NAME),
            _ => {
                let option = String::from_utf8_lossy(given[at]);
                return Reply::Error(format!("ERR Syntax error in HELLO option '{option}'"));
            }
        };
    }
    session.has_resp3 = has_resp3;
    session.name = name.unwrap_or_else(|| std::mem::take(&mut session.name));
    hello(has_resp3, id)
}

fn hello(has_resp3: bool, id: u64) -> Reply {
    let text = |text: &str| Reply::Bulk(text.into());
    let fields = [
        ("server", text("redis")),
        ("version", text("7.0.0")),
        ("proto", Reply::Integer(if has_resp3 { 3 } else { 2 })),
        ("id", Reply::Integer(id as i64)),
        ("mode", text("standalone")),
        ("role", text("master")),
        ("modules", Reply::Array(Vec::new())),
    ];
    Reply::Map(fields.into_iter().flat_map(|(name, value)| [text(name), value]).collect())
}
