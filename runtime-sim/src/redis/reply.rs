use std::io;
use std::ops::Range;
use std::str;

use super::parse::write_float;

/// A reply from a [`Redis`](super::Redis) server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reply {
    /// A simple string, such as `OK`.
    Status(&'static str),
    /// A simple string created by a script.
    StatusText(String),
    /// An error. It begins with its code, such as `ERR`.
    Error(String),
    /// An integer.
    Integer(i64),
    /// A bulk string.
    Bulk(Vec<u8>),
    /// A floating-point number, as text.
    Double(String),
    /// A null value.
    Null,
    /// A null array. It differs from `Null` only in RESP2.
    NullArray,
    /// An array.
    Array(Vec<Self>),
    /// A map, as alternating keys and values.
    Map(Vec<Self>),
}

impl Reply {
    pub(super) const OK: Self = Self::Status("OK");

    pub(super) fn error(message: impl Into<String>) -> Self {
        Self::Error(message.into())
    }

    pub(super) fn bulk(value: Option<&[u8]>) -> Self {
        value.map_or(Self::Null, |value| Self::Bulk(value.to_vec()))
    }

    pub(super) fn count(count: usize) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    pub(super) fn double(number: f64) -> Self {
        Self::Double(write_float(number))
    }

    /// Appends the reply in the given version of the protocol.
    pub(super) fn write(&self, has_resp3: bool, to: &mut Vec<u8>) {
        let mut line = |kind: char, text: &str| {
            to.extend_from_slice(format!("{kind}{text}\r\n").as_bytes());
        };
        match self {
            Self::Status(text) => line('+', text),
            Self::StatusText(text) => line('+', text),
            Self::Error(text) => line('-', text),
            Self::Integer(number) => line(':', &number.to_string()),
            Self::Double(text) if has_resp3 => line(',', text),
            Self::Double(text) => {
                to.extend_from_slice(format!("${}\r\n{text}\r\n", text.len()).as_bytes());
            }
            Self::Null | Self::NullArray if has_resp3 => line('_', ""),
            Self::Null => line('$', "-1"),
            Self::NullArray => line('*', "-1"),
            Self::Bulk(bytes) => {
                line('$', &bytes.len().to_string());
                to.extend_from_slice(bytes);
                to.extend_from_slice(b"\r\n");
            }
            Self::Array(items) | Self::Map(items) => {
                match self {
                    Self::Map(_) if has_resp3 => line('%', &(items.len() / 2).to_string()),
                    _ => line('*', &items.len().to_string()),
                }
                items.iter().for_each(|item| item.write(has_resp3, to));
            }
        }
    }
}

/// The maximum number of words in a command, and of bytes in one of them.
const MOST: usize = 64 << 20;

/// Returns the words of the first command in `input` and its length in bytes, or `None` if it is incomplete.
pub(super) fn parse(input: &[u8]) -> io::Result<Option<(Vec<Range<usize>>, usize)>> {
    let mut at = 0;
    let Some(count) = header(input, &mut at, b'*')? else { return Ok(None) };
    let mut words = Vec::new();
    for _ in 0..count {
        let Some(length) = header(input, &mut at, b'$')? else { return Ok(None) };
        if input.len() < at + length + 2 {
            return Ok(None);
        }
        words.push(at..at + length);
        at += length + 2;
    }
    Ok(Some((words, at)))
}

/// Reads a line that consists of the type byte `kind` and a number.
fn header(input: &[u8], at: &mut usize, kind: u8) -> io::Result<Option<usize>> {
    let line = &input[*at..];
    let Some(end) = line.windows(2).position(|two| two == b"\r\n") else { return Ok(None) };
    let number = line[..end].strip_prefix(&[kind]).and_then(|text| str::from_utf8(text).ok());
    let number = number.and_then(|text| text.parse().ok()).filter(|number| *number <= MOST);
    *at += end + 2;
    number.map(Some).ok_or_else(|| {
        let line = line[..end].escape_ascii();
        io::Error::new(io::ErrorKind::InvalidData, format!("invalid RESP command: \"{line}\""))
    })
}
