//! Prepares a request for the [upstreams](super::ClientLayer::upstreams). It may come from an untrusted caller.

use http::header::{CONNECTION, COOKIE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Version};

/// Resets what only applied to the connection that the request arrived on.
pub(super) fn reset_connection(head: &mut Parts) {
    head.version = Version::default();
    join_cookies(&mut head.headers);

    // The next hop drops the headers that `Connection` names, even those that a gateway has added.
    let values = head.headers.get_all(CONNECTION).iter();
    let mut options = values.flat_map(|value| value.as_bytes().split(|&byte| byte == b','));
    if options.any(|option| option.trim_ascii().eq_ignore_ascii_case(b"upgrade")) {
        head.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    } else {
        head.headers.remove(CONNECTION);
    }
}

/// HTTP/2 may split `Cookie` into several headers, but HTTP/1.1 allows only one (RFC 9113, section 8.2.3).
fn join_cookies(headers: &mut HeaderMap) {
    let cookies = headers.get_all(COOKIE);
    if cookies.iter().nth(1).is_none() {
        return;
    }

    let parts: Vec<&[u8]> = cookies.iter().map(HeaderValue::as_bytes).collect();
    // Valid values stay valid when they are joined.
    if let Ok(mut joined) = HeaderValue::from_bytes(&parts.join(b"; ".as_slice())) {
        joined.set_sensitive(cookies.iter().any(HeaderValue::is_sensitive));
        headers.insert(COOKIE, joined);
    }
}

/// Whether `path` stays below the base path that it is appended to.
///
/// Clients and servers differ in how they find `..` segments: some decode the path first, some treat a backslash as a
/// slash, and some ignore what follows a semicolon.
pub(super) fn is_confined(path: &str) -> bool {
    let mut decoded = path.to_ascii_lowercase();
    for (escape, character) in [("%2e", "."), ("%2f", "/"), ("%3b", ";"), ("%5c", "/")] {
        if decoded.contains(escape) {
            decoded = decoded.replace(escape, character);
        }
    }
    let is_parent = |segment: &str| segment.split(';').next() == Some("..");
    path.starts_with('/') && !decoded.split(['/', '\\']).any(is_parent)
}
