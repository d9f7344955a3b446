//! The stored record for a key: the request's fingerprint and its state.
//!
//! | part | bytes |
//! | --- | --- |
//! | version, 1 | 1 |
//! | state: 1 running, 2 answered, 3 answered without a stored answer | 1 |
//! | fingerprint: SHA-256 of method, path, query and body, or of a custom fingerprint | 32 |
//! | running: a random number of the process that runs it | 16 |
//! | running, or without a stored answer: the path hash, if the request has one | 8 |
//! | answered: the status, and the number of header fields | 2 and 2 |
//! | each header field: its name and then its value, each after its length | 4 for each length |
//! | the body | all others |
//!
//! An answer ends with its body, so it holds the path hash in its first header field instead.
//! That field is `mtaio-path-hash`, has 16 hexadecimal digits, and isn't replayed.
//!
//! Numbers are big-endian. Instances running different versions of a service share these records.

use http::header::{CONNECTION, TRAILER, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use sha2::{Digest, Sha256};

const VERSION: u8 = 1;
const RUNNING: u8 = 1;
const ANSWERED: u8 = 2;
const NOT_STORED: u8 = 3;

/// The header field that holds the path hash of an answer, in hexadecimal. It is never replayed.
const PATH_HASH: &str = "mtaio-path-hash";

/// Distinguishes requests that have the same key.
#[derive(Clone, Copy)]
pub(super) struct Fingerprint {
    request: [u8; 32],
    /// Identifies the path that the client has sent, from which a nested router strips a prefix.
    path_hash: Option<u64>,
}

impl Fingerprint {
    /// `content` is hashed as if it were concatenated.
    pub(super) fn new(head: &Parts, target: &str, content: &[&[u8]]) -> Self {
        let mut hash = Sha256::new();
        // Neither a method nor a target contains a zero byte.
        for part in [head.method.as_str(), target] {
            hash.update(part);
            hash.update([0]);
        }
        for part in content {
            hash.update(part);
        }
        Self { request: hash.finalize().into(), path_hash: path_hash(head) }
    }

    /// A path hash counts only if both requests have one.
    fn has_other_path(&self, stored: Option<u64>) -> bool {
        self.path_hash.zip(stored).is_some_and(|(own, stored)| own != stored)
    }
}

/// Leaves out the query, which a custom fingerprint may ignore.
#[cfg(feature = "axum")]
fn path_hash(head: &Parts) -> Option<u64> {
    let axum::extract::OriginalUri(uri) = head.extensions.get()?;
    let hash: [u8; 32] = Sha256::digest(uri.path()).into();
    hash.first_chunk().copied().map(u64::from_be_bytes)
}

#[cfg(not(feature = "axum"))]
const fn path_hash(_: &Parts) -> Option<u64> {
    None
}

fn begin(state: u8, fingerprint: &Fingerprint) -> Vec<u8> {
    let mut record = vec![VERSION, state];
    record.extend(fingerprint.request);
    record
}

pub(super) fn running(fingerprint: &Fingerprint, owner: [u64; 2]) -> Vec<u8> {
    let mut record = begin(RUNNING, fingerprint);
    record.extend(owner.into_iter().chain(fingerprint.path_hash).flat_map(u64::to_be_bytes));
    record
}

pub(super) fn not_stored(fingerprint: &Fingerprint) -> Vec<u8> {
    let mut record = begin(NOT_STORED, fingerprint);
    record.extend(fingerprint.path_hash.into_iter().flat_map(u64::to_be_bytes));
    record
}

/// Returns what a full node may keep in place of `record`, if that holds a response.
pub(super) fn without_response(record: &[u8]) -> Option<Vec<u8>> {
    let [VERSION, ANSWERED, rest @ ..] = record else { return None };
    let mut record = Reader(rest);
    let request = record.array()?;
    Some(not_stored(&Fingerprint { request, path_hash: record.path_hash(ANSWERED) }))
}

pub(super) fn answered(
    fingerprint: &Fingerprint,
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
) -> Vec<u8> {
    let path_hash = fingerprint.path_hash.map(|hash| format!("{hash:016x}"));
    let path_hash = path_hash.as_ref().map(|hash| (PATH_HASH, hash.as_bytes()));
    let headers = headers.iter().filter(|(name, _)| !is_of_connection(name));
    let headers = headers.map(|(name, value)| (name.as_str(), value.as_bytes()));
    let headers = headers.filter(|(name, _)| *name != PATH_HASH);
    let fields: Vec<_> = path_hash.into_iter().chain(headers).collect();

    let mut record = begin(ANSWERED, fingerprint);
    record.extend(status.as_u16().to_be_bytes());
    // A `HeaderMap` has at most 32,768 fields, and each is shorter than 4 GiB.
    record.extend((fields.len() as u16).to_be_bytes());
    for (name, value) in fields {
        for part in [name.as_bytes(), value] {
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
    let request: [u8; 32] = record.array().ok_or(Undecodable::Truncated)?;
    if request != fingerprint.request || fingerprint.has_other_path(record.path_hash(state)) {
        return Ok(Found::OtherRequest);
    }

    match state {
        RUNNING => Ok(Found::Running),
        ANSWERED => record.answer().ok_or(Undecodable::Unknown),
        NOT_STORED => Ok(Found::NotStored),
        _ => Err(Undecodable::Unknown),
    }
}

#[derive(Clone, Copy)]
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

    /// Finds the path hash in what follows the fingerprint.
    fn path_hash(mut self, state: u8) -> Option<u64> {
        match state {
            RUNNING => {
                let _owner: [u8; 16] = self.array()?;
                self.array().map(u64::from_be_bytes)
            }
            NOT_STORED => self.array().map(u64::from_be_bytes),
            ANSWERED => {
                let _status: [u8; 2] = self.array()?;
                let fields = u16::from_be_bytes(self.array()?);
                if fields == 0 || self.text()? != PATH_HASH.as_bytes() {
                    return None;
                }
                u64::from_str_radix(str::from_utf8(self.text()?).ok()?, 16).ok()
            }
            _ => None,
        }
    }

    fn answer(mut self) -> Option<Found> {
        let status = StatusCode::from_u16(u16::from_be_bytes(self.array()?)).ok()?;
        let mut headers = HeaderMap::new();
        for _ in 0..u16::from_be_bytes(self.array()?) {
            let name = HeaderName::from_bytes(self.text()?).ok()?;
            let value = HeaderValue::from_bytes(self.text()?).ok()?;
            if name.as_str() != PATH_HASH {
                headers.append(name, value);
            }
        }
        Some(Found::Answered { status, headers, body: self.0.to_vec() })
    }
}
