//! The encoding of stored steps: a tag, followed by text. See docs/internals/formats.md.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::json;
use crate::JobError;

/// The name under which the cursor is stored.
pub(crate) const CURSOR: &str = "";

/// The tag of a step's value or the cursor, as JSON.
const VALUE: u8 = b'j';

/// The tag of a sleep's wake time, in microseconds since 1970.
const SLEEP: u8 = b's';

/// Precedes the tag of a step or sleep that the `on_cancel` handler has stored.
const UNDO: u8 = b'u';

/// Names a step in an error message.
pub(crate) fn describe(name: &str) -> String {
    if name == CURSOR { "the cursor".to_owned() } else { format!("the step {name:?}") }
}

pub(crate) fn encode<V: Serialize + ?Sized>(
    name: &str,
    value: &V,
    limit: usize,
) -> Result<Vec<u8>, JobError> {
    json::encode(|| describe(name), value, vec![VALUE], limit)
}

pub(crate) fn decode<V: DeserializeOwned>(name: &str, bytes: &[u8]) -> Result<V, JobError> {
    let json = as_json(bytes).ok_or_else(|| mismatch(name, "it was not stored as a value"))?;
    json::decode(|| describe(name), json)
}

pub(crate) fn as_json(bytes: &[u8]) -> Option<&[u8]> {
    without_undo_tag(bytes).strip_prefix(&[VALUE])
}

pub(crate) fn encode_sleep(wake_micros: u64) -> Vec<u8> {
    [&[SLEEP], wake_micros.to_string().as_bytes()].concat()
}

pub(crate) fn decode_sleep(name: &str, bytes: &[u8]) -> Result<u64, JobError> {
    as_wake_time(bytes).ok_or_else(|| mismatch(name, "it was not stored as a sleep"))
}

pub(crate) fn as_wake_time(bytes: &[u8]) -> Option<u64> {
    std::str::from_utf8(without_undo_tag(bytes).strip_prefix(&[SLEEP])?).ok()?.parse().ok()
}

pub(crate) fn add_undo_tag(bytes: &mut Vec<u8>) {
    bytes.insert(0, UNDO);
}

pub(crate) fn has_undo_tag(bytes: &[u8]) -> bool {
    bytes.starts_with(&[UNDO])
}

fn without_undo_tag(bytes: &[u8]) -> &[u8] {
    bytes.trim_prefix(&[UNDO])
}

fn mismatch(name: &str, reason: &str) -> JobError {
    JobError::Decode { what: describe(name), source: reason.into() }
}
