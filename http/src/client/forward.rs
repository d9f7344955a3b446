//! Prepares a request for the [upstreams](super::ClientLayer::upstreams). It may come from an untrusted caller.

use http::header::CONNECTION;
use http::request::Parts;
use http::{HeaderValue, Version};

/// Resets what only applied to the connection that the request arrived on.
pub(super) fn reset_connection(head: &mut Parts) {
    head.version = Version::default();
    // The next hop drops the headers that `Connection` names, even those that a gateway has added.
    let values = head.headers.get_all(CONNECTION).iter();
    let mut options = values.flat_map(|value| value.as_bytes().split(|&byte| byte == b','));
    if options.any(|option| option.trim_ascii().eq_ignore_ascii_case(b"upgrade")) {
        head.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    } else {
        head.headers.remove(CONNECTION);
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
