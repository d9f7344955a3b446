//! The stored record for a key: the request's fingerprint and its state.
//!
//! | part | bytes |
//! | --- | --- |
//! | version, 1 | 1 |
//! | state: 1 running, 2 answered, 3 answered without a stored answer | 1 |
//! | fingerprint: SHA-256 of method, path, query and body, or of a custom fingerprint | 32 |
//! | running: a random number of the process that runs it | 16 |
//! | answered: the status, and the number of header fields | 2 and 2 |
//! | each header field: the lengths of name and value, and both | 4 and 4 |
//! | the body | all others |
//!
//! Numbers are big-endian. Instances running different versions of a service share these records.

use http::header::{CONNECTION, TRAILER, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use sha2::{Digest, Sha256};

const VERSION: u8 = 1;
const RUNNING: u8 = 1;
const ANSWERED: u8 = 2;
const NOT_STORED: u8 = 3;

pub(super) type Fingerprint = [u8; 32];

/// Distinguishes requests that have the same key.
pub(super) fn fingerprint(method: &Method, path: &str, body: &[u8]) -> Fingerprint {
    let mut hash = Sha256::new();
    // Neither a method nor a path contains a zero byte.
    for part in [method.as_str(), path] {
        hash.update(part);
        hash.update([0]);
    }
    hash.update(body);
    hash.finalize().into()
}

fn begin(state: u8, fingerprint: &Fingerprint) -> Vec<u8> {
    let mut record = vec![VERSION, state];
    record.extend(fingerprint);
    record
}

pub(super) fn running(fingerprint: &Fingerprint, owner: [u64; 2]) -> Vec<u8> {
    let mut record = begin(RUNNING, fingerprint);
    record.extend(owner.into_iter().flat_map(u64::to_be_bytes));
    record
}

pub(super) fn not_stored(fingerprint: &Fingerprint) -> Vec<u8> {
    begin(NOT_STORED, fingerprint)
}

/// Returns what a full node may keep in place of `record`, if that holds a response.
pub(super) fn without_response(record: &[u8]) -> Option<Vec<u8>> {
    let [VERSION, ANSWERED, rest @ ..] = record else { return None };
    Some(not_stored(rest.first_chunk()?))
}

pub(super) fn answered(
    fingerprint: &Fingerprint,
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
) -> Vec<u8> {
    let kept = || headers.iter().filter(|(name, _)| !is_of_connection(name));
    let mut record = begin(ANSWERED, fingerprint);
    record.extend(status.as_u16().to_be_bytes());
    // A `HeaderMap` has at most 32,768 fields, and each is shorter than 4 GiB.
    record.extend((kept().count() as u16).to_be_bytes());
    for (name, value) in kept() {
        for part in [name.as_str().as_bytes(), value.as_bytes()] {
            record.extend((part.len() as u32).to_be_bytes());
            record.extend(part);
        }
    }
    record.extend(body);
    record
}

/// Whether a header applies only to the original client's connection.
fn is_of_connection(name: &HeaderName) -> bool {
    [CONNECTION, TRAILER, TRANSFER_ENCODING, UPGRADE].contains(name) || name == "keep-alive"
}

/// The state of a key, as a retry finds it.
#[derive(Debug)]
pub(super) enum Found {
    Running,
    Answered {
        status: StatusCode,
        headers: HeaderMap,
        body: Vec<u8>,
    },
    /// The response wasn't stored.
    NotStored,
    /// The key was used for another request.
    OtherRequest,
}

/// A record that is damaged, or comes from another program or an unknown version of this crate.
pub(super) enum Undecodable {
    /// The record ends within its fingerprint.
    Truncated,
    Unknown,
}

impl Undecodable {
    /// The state that the record counts as. Neither runs the handler, since it may have run.
    pub(super) const fn counts_as(self) -> Found {
        match self {
            Self::Truncated => Found::OtherRequest,
            Self::Unknown => Found::NotStored,
        }
    }
}

pub(super) fn read(record: &[u8], fingerprint: &Fingerprint) -> Result<Found, Undecodable> {
    let mut record = Reader(record);
    let [version, state] = record.array().unwrap_or_default();
    if version != VERSION {
        return Err(Undecodable::Unknown);
    }
    if record.array().ok_or(Undecodable::Truncated)? != *fingerprint {
        return Ok(Found::OtherRequest);
    }

    match state {
        RUNNING => Ok(Found::Running),
        ANSWERED => record.answer().ok_or(Undecodable::Unknown),
        NOT_STORED => Ok(Found::NotStored),
        _ => Err(Undecodable::Unknown),
    }
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = u32::from_be_bytes(self.array()?);
        self.take(usize::try_from(length).ok()?)
    }

    fn answer(mut self) -> Option<Found> {
        let status = StatusCode::from_u16(u16::from_be_bytes(self.array()?)).ok()?;
        let mut headers = HeaderMap::new();
        for _ in 0..u16::from_be_bytes(self.array()?) {
            let name = HeaderName::from_bytes(self.text()?).ok()?;
            headers.append(name, HeaderValue::from_bytes(self.text()?).ok()?);
        }
        Some(Found::Answered { status, headers, body: self.0.to_vec() })
    }
}
