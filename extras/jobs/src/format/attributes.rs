//! The headers, the timeout and the delay of a job, and their encoding. See docs/internals/formats.md.

use std::collections::BTreeMap;
use std::time::Duration;

use mtaio::ConfigError;

use crate::validate::check_name;

const VERSION: u8 = 1;

/// The tags of the fields.
const TIMEOUT: u8 = 1;
const HEADER: u8 = 2;
const DELAY: u8 = 3;

const MAX_HEADERS: usize = 32;
const MAX_HEADER_BYTES: usize = 8 << 10;

#[derive(Default)]
pub(crate) struct Attributes {
    pub(crate) timeout: Option<Duration>,
    pub(crate) headers: BTreeMap<String, String>,
    /// The delay that the job was pushed with, if its queue lets jobs expire or its store wants it.
    pub(crate) delay: Option<Duration>,
}

impl Attributes {
    pub(crate) const fn new() -> Self {
        Self { timeout: None, headers: BTreeMap::new(), delay: None }
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        self.headers.keys().try_for_each(|name| check_name("header name", name))?;
        let count = self.headers.len();
        let bytes: usize = self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        if count > MAX_HEADERS {
            return Err(ConfigError::new("headers", count.to_string(), "32 or fewer"));
        }
        if bytes > MAX_HEADER_BYTES {
            return Err(ConfigError::new("headers", format!("{bytes} bytes"), "8192 or fewer"));
        }
        Ok(())
    }

    /// Encodes valid attributes, whose limits make each length fit its prefix. No attributes take no bytes.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut add = |tag, field: &[u8]| {
            if bytes.is_empty() {
                bytes.push(VERSION);
            }
            bytes.push(tag);
            bytes.extend((field.len() as u16).to_be_bytes());
            bytes.extend(field);
        };
        for (tag, time) in [(TIMEOUT, self.timeout), (DELAY, self.delay)] {
            if let Some(time) = time {
                add(tag, &u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).to_be_bytes());
            }
        }
        for (name, value) in &self.headers {
            add(HEADER, &[&[name.len() as u8], name.as_bytes(), value.as_bytes()].concat());
        }
        bytes
    }

    /// Returns `None` if the bytes are damaged or have a newer version. Unknown fields are skipped.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut attributes = Self::new();
        let mut rest = if bytes.is_empty() { bytes } else { bytes.strip_prefix(&[VERSION])? };
        while !rest.is_empty() {
            let (&[tag, high, low], tail) = rest.split_first_chunk()?;
            let (field, tail) = tail.split_at_checked(u16::from_be_bytes([high, low]).into())?;
            rest = tail;
            match tag {
                TIMEOUT => attributes.timeout = Some(decode_duration(field)?),
                DELAY => attributes.delay = Some(decode_duration(field)?),
                HEADER => {
                    let (&length, field) = field.split_first()?;
                    let (name, value) = field.split_at_checked(length.into())?;
                    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
                    attributes.headers.insert(text(name)?, text(value)?);
                }
                _ => {}
            }
        }
        Some(attributes)
    }
}

fn decode_duration(field: &[u8]) -> Option<Duration> {
    Some(Duration::from_nanos(u64::from_be_bytes(field.try_into().ok()?)))
}
