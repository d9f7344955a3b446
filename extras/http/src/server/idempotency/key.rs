//! Parses the `Idempotency-Key` header.

use std::fmt;

use http::request::Parts;
use http::{HeaderName, HeaderValue};

const KEY: HeaderName = HeaderName::from_static("idempotency-key");
const MAX_LENGTH: usize = 255;

/// The key of a request that an [`IdempotencyLayer`](super::IdempotencyLayer) protects, without quotes or escapes.
///
/// The layer adds it to the request's extensions, so that a handler can store it or pass it on to a payment provider.
/// The client chooses it, so it is only unique per user.
///
/// # Examples
///
/// ```
/// use axum::Extension;
/// use mtaio_http::server::IdempotencyKey;
///
/// async fn pay(Extension(key): Extension<IdempotencyKey>) -> String {
///     format!("paid, reference {key}")
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IdempotencyKey(String);

impl IdempotencyKey {
    /// Returns the key.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The key of a record in the node.
#[derive(Clone)]
pub(super) struct ScopedKey {
    pub(super) bytes: Vec<u8>,
    /// The length of the prefix that all keys of the user share.
    pub(super) user_len: usize,
}

impl ScopedKey {
    pub(super) fn new(user: &str, IdempotencyKey(key): &IdempotencyKey) -> Self {
        // The length keeps one user from forging another user's key.
        let prefix = format!("idempotency:{}:{user}:", user.len());
        Self { user_len: prefix.len(), bytes: (prefix + key).into_bytes() }
    }
}

/// The header is present, but has no valid key.
pub(super) struct Malformed;

/// Reads the key. The draft requires quotes, but many clients omit them.
pub(super) fn read(head: &Parts) -> Result<Option<IdempotencyKey>, Malformed> {
    let mut fields = head.headers.get_all(KEY).iter();
    let Some(field) = fields.next() else { return Ok(None) };
    let key = if fields.next().is_none() { parse(field) } else { None };
    let key = key.filter(|key| (1..=MAX_LENGTH).contains(&key.len())).ok_or(Malformed)?;
    Ok(Some(IdempotencyKey(key)))
}

fn parse(field: &HeaderValue) -> Option<String> {
    let field = field.to_str().ok()?.trim();
    let Some(quoted) = field.strip_prefix('"') else {
        let is_token = !field.contains(|c: char| c.is_whitespace() || matches!(c, '"' | ',' | ';'));
        return is_token.then(|| field.to_owned());
    };
    let mut key = String::new();
    let mut rest = quoted.chars();
    loop {
        match rest.next()? {
            '"' => break,
            '\\' => key.push(rest.next().filter(|c| matches!(c, '"' | '\\'))?),
            other => key.push(other),
        }
    }
    // Parameters may follow the key, although the draft defines none.
    let rest = rest.as_str().trim_start();
    (rest.is_empty() || rest.starts_with(';')).then_some(key)
}
