//! An I/O-free implementation of the RESP3 subset that this crate needs.
//!
//! Source: <https://github.com/redis/redis-specifications/blob/master/protocol/RESP3.md>. Streamed strings and
//! aggregates are not supported, since no server sends them.

use std::io::Write;

// Only the tests use it, so Cargo would call it unused.
#[cfg(feature = "_tests")]
use redis as _;

mod decode;
#[cfg(test)]
mod tests;

pub(crate) use self::decode::{Decoder, Garbage};

/// A reply or a part of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// `+OK`, the reply to most writes.
    Ok,
    /// A status, or a number of a type that no command of this crate returns.
    Line(Vec<u8>),
    /// An error, including its code.
    Error(Vec<u8>),
    /// A number.
    Integer(i64),
    /// A string.
    Bulk(Vec<u8>),
    /// No value.
    Null,
    /// A bulk string that was skipped because it or the whole reply is too large, with its size in bytes.
    TooLarge(usize),
    /// An array or a set.
    Array(Vec<Self>),
    /// A map, with keys and values alternating.
    Map(Vec<Self>),
    /// An out-of-band message, such as an invalidation. It is not a reply to a command.
    Push(Vec<Self>),
}

/// Encodes a command as an array of bulk strings, and appends it to `out`.
pub(crate) fn encode(out: &mut Vec<u8>, parts: &[&[u8]]) {
    out.reserve(encoded_len(parts));
    header(out, '*', parts.len());
    for part in parts {
        header(out, '$', part.len());
        out.extend_from_slice(part);
        out.extend_from_slice(b"\r\n");
    }
}

/// An upper bound for the length of a command, in bytes.
pub(crate) fn encoded_len(parts: &[&[u8]]) -> usize {
    const HEADER: usize = 1 + 20 + 2;

    parts.iter().fold(HEADER, |sum, part| sum.saturating_add(HEADER + 2).saturating_add(part.len()))
}

fn header(out: &mut Vec<u8>, kind: char, length: usize) {
    // Writing to a vector can't fail.
    let _written = write!(out, "{kind}{length}\r\n");
}
