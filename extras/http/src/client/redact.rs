//! Removes secrets from a URL that may be malformed, and from the errors that quote one.
//!
//! A `/`, `?` or `#` in a password ends the authority early. So `http://app:pass/word@host` parses
//! as the host `app`, the port `pass` and the path `/word@host`.

use std::error::Error;
use std::fmt;
use std::iter::successors;

use http::Uri;
use http::uri::PathAndQuery;
use mtaio::__private::http::is_port_secret;
use parking_lot::Mutex;

/// How many authorities with a hidden port get a policy key of their own.
const MAX_HIDDEN_PORTS: usize = 64;

/// How many of an error's sources are searched for a URL, in case they form a cycle.
const MAX_SOURCES: usize = 64;

/// Numbers the authorities whose ports are hidden, so that `svc:http` and `svc:grpc` don't share a breaker.
#[derive(Default)]
pub(super) struct HiddenPorts {
    /// Each authority, and the name that is shown for it.
    names: Mutex<Vec<(String, String)>>,
}

impl HiddenPorts {
    /// Returns `redacted` for the first authority that it stands for, then `redacted #1`, and so on.
    /// Beyond [`MAX_HIDDEN_PORTS`], a host's other ports share its next number.
    pub(super) fn name(&self, authority: &str, redacted: String) -> String {
        let mut names = self.names.lock();
        if let Some((_, name)) =
            names.iter().find(|(known, _)| known.eq_ignore_ascii_case(authority))
        {
            return name.clone();
        }

        let name = match names.iter().filter(|(_, name)| name.starts_with(&redacted)).count() {
            0 => redacted,
            number => format!("{redacted} #{number}"),
        };
        if names.len() < MAX_HIDDEN_PORTS {
            names.push((authority.to_owned(), name.clone()));
        }
        name
    }
}

/// Returns the port of `authority`, which has no credentials, if it isn't a number up to 65535.
pub(super) fn invalid_port(authority: &str) -> Option<&str> {
    let after_ipv6 = authority.rsplit(']').next()?;
    let (_, port) = after_ipv6.split_once(':')?;
    (!port.is_empty() && port.parse::<u16>().is_err()).then_some(port)
}

/// Replaces the port of `authority` if it may be the start of a password. `url` has the rest.
pub(super) fn redact_port(authority: &str, url: &Uri) -> Option<String> {
    let port = invalid_port(authority)?;
    let host = authority.strip_suffix(port)?;
    let rest = url.path_and_query().map_or("", PathAndQuery::as_str);
    is_port_secret(port, rest).then(|| format!("{host}***"))
}

/// Replaces the credentials, path and query of `url`.
pub(super) fn redact_url(url: &str) -> String {
    let is_scheme = |at: &usize| url[..*at].bytes().all(|byte| byte.is_ascii_alphanumeric());
    let scheme_len = url.find("://").filter(is_scheme).map_or(0, |at| at + "://".len());
    let (scheme, rest) = url.split_at(scheme_len);
    let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));

    // Either side of this `@` may be a secret: a password before it, or a query after it.
    if rest.contains('@') {
        return format!("{scheme}***");
    }

    let (credentials, address) =
        authority.rsplit_once('@').map_or(("", authority), |(_, address)| ("***@", address));
    let port = invalid_port(address).filter(|port| is_port_secret(port, rest));
    let host = port.and_then(|port| address.strip_suffix(port));
    let address = host.map_or_else(|| address.to_owned(), |host| format!("{host}***"));
    let rest = rest.get(..1).map_or_else(String::new, |delimiter| format!("{delimiter}***"));
    format!("{scheme}{credentials}{address}{rest}")
}

/// Redacts each URL in `text`.
pub(super) fn redact_urls(mut text: &str) -> String {
    let mut redacted = String::new();
    while let Some(at) = text.find("://") {
        let (before, rest) = text.split_at(at);
        let word = rest.split(char::is_whitespace).next().unwrap_or(rest);
        let url = word.trim_end_matches([')', '"', ',', ':']);

        redacted += before;
        redacted += &redact_url(url);
        text = &rest[url.len()..];
    }
    redacted + text
}

/// The inner client's error, which is shown without the secrets of the URLs that it quotes.
///
/// As an `Error`, it stands in for `E` and its sources, down to the last one that needs redacting.
#[derive(Clone)]
pub(super) struct Redacted<E>(pub(super) E);

impl<E: Error + 'static> Redacted<E> {
    /// Returns the error itself if there is nothing to redact, so that a downcast finds it.
    pub(super) fn as_source(&self) -> &(dyn Error + 'static) {
        if self.hidden() == 0 { &self.0 } else { self }
    }

    fn chain(&self) -> impl Iterator<Item = &(dyn Error + 'static)> {
        let first: &(dyn Error + 'static) = &self.0;
        successors(Some(first), |&error| error.source()).take(MAX_SOURCES)
    }

    /// The number of errors that this one stands in for.
    fn hidden(&self) -> usize {
        let messages = self.chain().map(ToString::to_string).zip(1..);
        let revealing = messages.filter(|(message, _)| redact_urls(message) != *message);
        revealing.last().map_or(0, |(_, count)| count)
    }
}

impl<E: Error + 'static> fmt::Display for Redacted<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let messages: Vec<_> = self.chain().take(self.hidden()).map(ToString::to_string).collect();
        f.write_str(&redact_urls(&messages.join(": ")))
    }
}

impl<E: fmt::Debug> fmt::Debug for Redacted<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = if f.alternate() { format!("{:#?}", self.0) } else { format!("{:?}", self.0) };
        f.write_str(&redact_urls(&text))
    }
}

impl<E: Error + 'static> Error for Redacted<E> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.chain().nth(self.hidden())
    }
}
