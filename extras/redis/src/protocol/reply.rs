//! Converts replies to results.

use std::time::Duration;

use mtaio::cache::NodeError;

use super::error::ConnectionError;
use super::resp::Frame;

/// The hint shown to the user when the server is one shard of a cluster.
pub(crate) const CLUSTER_REMEDY: &str =
    "for a sharded cluster, use `mtaio-redis-rs` with a cluster connection";

/// A classified error reply, with its text.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Full(String),
    /// A later call may succeed.
    NotReady(String),
    Refused(String),
}

/// How certain it is that the connection leads to the wrong server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WrongServer {
    /// The server is a replica or serves other hash slots.
    Certain,
    /// The server is starting, syncing or partitioned. This may be temporary, or another server may have replaced it.
    Possible,
}

/// Whether an error means that the connection leads to the wrong server. Reconnecting would not fix any other error.
pub(crate) fn wrong_server(error: &[u8]) -> Option<WrongServer> {
    match code(&String::from_utf8_lossy(error)) {
        "READONLY" | "MASTERDOWN" | "MOVED" => Some(WrongServer::Certain),
        "LOADING" | "NOREPLICAS" | "CLUSTERDOWN" => Some(WrongServer::Possible),
        _ => None,
    }
}

pub(crate) fn refusal(error: &[u8]) -> Refusal {
    let text = without_user_data(&String::from_utf8_lossy(error));
    match code(&text) {
        "OOM" => Refusal::Full(text),
        "BUSY" | "CLUSTERDOWN" | "LOADING" | "MASTERDOWN" | "MISCONF" | "NOREPLICAS"
        | "READONLY" | "TRYAGAIN" | "UNBLOCKED" => Refusal::NotReady(text),
        "ASK" | "MOVED" => Refusal::Refused(format!("{text}; {CLUSTER_REMEDY}")),
        // In cluster mode, the text continues with "+ cluster connections reached".
        _ if text.starts_with("ERR max number of clients ") => Refusal::NotReady(text),
        _ => Refusal::Refused(text),
    }
}

/// Removes the keys and values that a server quotes in an error, because components log its text.
fn without_user_data(error: &str) -> String {
    // `NOPERM` may name the key that an ACL denies.
    let without_key = error.split_once("to access the '").and_then(|(before, rest)| {
        let (_key, after) = rest.rsplit_once("' key")?;
        Some(format!("{before}to access a key{after}"))
    });
    let error = without_key.as_deref().unwrap_or(error);

    // An unknown or renamed command is followed by its first arguments.
    error.split_once(", with args").map_or(error, |(command, _arguments)| command).to_owned()
}

/// Whether the error reply to `HELLO 3` means that RESP3 is unsupported, as opposed to a wrong password.
///
/// Valkey demands authentication before it reports an unknown command, so `NOAUTH` also means that RESP3 is unsupported
/// if `HELLO` included credentials.
pub(crate) fn has_no_resp3(error: &[u8], had_login: bool) -> bool {
    let Refusal::Refused(text) = refusal(error) else { return false };
    matches!(code(&text), "ERR" | "NOPERM" | "NOPROTO") || had_login && code(&text) == "NOAUTH"
}

/// The first word of an error, after the script line that Redis 6 prepends.
fn code(text: &str) -> &str {
    let in_script = text.strip_prefix("@user_script: ").and_then(|text| text.split_once(": -"));
    let text = in_script.map_or(text, |(_line, text)| text);
    text.split(' ').next().unwrap_or_default()
}

impl Refusal {
    /// Converts this into the error that a call returns.
    pub(crate) fn into_node_error(self, retry_after: Option<Duration>) -> NodeError {
        match self {
            Self::Full(text) => NodeError::full(text),
            Self::NotReady(text) => {
                ConnectionError::NotReady(text.into()).into_node_error(retry_after)
            }
            Self::Refused(text) => NodeError::refused(text),
        }
    }
}

/// A value of at most `limit` bytes; `None` if the key has none.
pub(crate) fn value(frame: Frame, limit: usize) -> Result<Option<Vec<u8>>, NodeError> {
    match frame {
        Frame::Bulk(value) if value.len() > limit => {
            Err(NodeError::TooLarge { size: value.len(), limit })
        }
        Frame::Bulk(value) => Ok(Some(value)),
        Frame::Null => Ok(None),
        Frame::TooLarge(size) => Err(NodeError::TooLarge { size, limit }),
        other => Err(unexpected(&other)),
    }
}

/// Parses a reply to a request for `count` values. Returns the leading values that fit within the reply size limit, and
/// always at least one.
pub(crate) fn values(
    frame: Frame,
    count: usize,
    limit: usize,
) -> Result<Vec<Option<Vec<u8>>>, NodeError> {
    match frame {
        Frame::Array(values) if values.len() == count => {
            let left_out = |frame: &Frame| matches!(frame, Frame::TooLarge(size) if *size <= limit);
            let fitting = values.iter().position(left_out).unwrap_or(count).max(1);
            values.into_iter().take(fitting).map(|frame| value(frame, limit)).collect()
        }
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn done(frame: &Frame) -> Result<(), NodeError> {
    if *frame == Frame::Ok { Ok(()) } else { Err(unexpected(frame)) }
}

/// Whether a conditional write was applied.
pub(crate) fn done_or_not(frame: &Frame) -> Result<bool, NodeError> {
    match frame {
        Frame::Ok => Ok(true),
        Frame::Null => Ok(false),
        other => Err(unexpected(other)),
    }
}

pub(crate) fn pong(frame: &Frame) -> Result<(), NodeError> {
    match frame {
        Frame::Line(text) if text == b"PONG" => Ok(()),
        other => Err(unexpected(other)),
    }
}

pub(crate) fn count(frame: &Frame) -> Result<i64, NodeError> {
    match frame {
        Frame::Integer(count) => Ok(*count),
        other => Err(unexpected(other)),
    }
}

/// The result of a [`Script`](crate::Script).
pub(crate) fn integers(frame: Frame) -> Result<Vec<i64>, NodeError> {
    match frame {
        Frame::Array(numbers) => numbers.iter().map(count).collect(),
        other => Err(unexpected(&other)),
    }
}

/// The result of a script that returns strings of at most `limit` bytes.
pub(crate) fn strings(frame: Frame, limit: usize) -> Result<Vec<Vec<u8>>, NodeError> {
    let Frame::Array(items) = frame else { return Err(unexpected(&frame)) };
    let string = |item| match item {
        Frame::Bulk(text) => Ok(text),
        Frame::TooLarge(size) => Err(NodeError::TooLarge { size, limit }),
        other => Err(unexpected(&other)),
    };
    items.into_iter().map(string).collect()
}

/// The longest argument that the server accepts without disconnecting, from its `CONFIG GET` reply. `usize::MAX` if
/// there is no limit.
pub(crate) fn max_argument_len(frame: &Frame) -> usize {
    /// The query buffer also has to hold the argument's trailing CRLF.
    const LINE_END: usize = 2;

    // RESP2 has no maps.
    let (Frame::Map(settings) | Frame::Array(settings)) = frame else { return usize::MAX };
    let limits = settings.as_chunks::<2>().0.iter().filter_map(|pair| {
        let [Frame::Bulk(name), Frame::Bulk(value)] = pair else { return None };
        // A limit beyond the range of `usize` never applies here.
        let limit = str::from_utf8(value).ok()?.parse().unwrap_or(usize::MAX);
        match name.as_slice() {
            b"proto-max-bulk-len" => Some(limit),
            b"client-query-buffer-limit" => Some(limit.saturating_sub(LINE_END)),
            _ => None,
        }
    });
    limits.min().unwrap_or(usize::MAX)
}

/// The number of shards in a `CLUSTER INFO` reply, or 0 if it is missing.
pub(crate) fn shards(frame: &Frame) -> Result<usize, NodeError> {
    let Frame::Bulk(info) = frame else { return Err(unexpected(frame)) };
    let info = String::from_utf8_lossy(info);
    let shards = info.lines().find_map(|line| line.strip_prefix("cluster_size:"));
    Ok(shards.and_then(|shards| shards.trim().parse().ok()).unwrap_or_default())
}

/// A step of a scan: the next cursor, which is `0` at the end, and the keys.
pub(crate) fn scanned(frame: Frame, limit: usize) -> Result<(Vec<u8>, Vec<Vec<u8>>), NodeError> {
    let Frame::Array(parts) = frame else { return Err(unexpected(&frame)) };
    match <[Frame; 2]>::try_from(parts) {
        Ok([Frame::Bulk(cursor), Frame::Array(keys)]) => {
            let keys = keys.into_iter().map(|key| match key {
                Frame::Bulk(key) => Ok(key),
                Frame::TooLarge(size) => Err(NodeError::TooLarge { size, limit }),
                other => Err(unexpected(&other)),
            });
            Ok((cursor, keys.collect::<Result<_, _>>()?))
        }
        Ok(other) => Err(unexpected(&Frame::Array(other.into()))),
        Err(other) => Err(unexpected(&Frame::Array(other))),
    }
}

/// The error for a reply of the wrong type.
fn unexpected(frame: &Frame) -> NodeError {
    NodeError::protocol(format!("unexpected reply to this command: {}", kind(frame)))
}

/// Names a frame's type for messages. Messages never include the frame's content, because a server may echo a password.
pub(crate) const fn kind(frame: &Frame) -> &'static str {
    match frame {
        Frame::Ok | Frame::Line(_) => "a status",
        Frame::Error(_) => "an error",
        Frame::Integer(_) => "a number",
        Frame::Bulk(_) | Frame::TooLarge(_) => "a string",
        Frame::Null => "nothing",
        Frame::Array(_) => "an array",
        Frame::Map(_) => "a map",
        Frame::Push(_) => "a push",
    }
}

#[cfg(test)]
mod tests {
    use mtaio::Retryable;

    use super::*;

    #[test]
    fn errors_in_a_script_have_the_same_kind_as_outside() {
        let full = "@user_script: 4: -OOM command not allowed when used memory > 'maxmemory'.";
        assert_eq!(refusal(full.as_bytes()), Refusal::Full(full.into()));
        let reads_only = "@user_script: 4: -READONLY You can't write against a read only replica.";
        assert_eq!(refusal(reads_only.as_bytes()), Refusal::NotReady(reads_only.into()));
        assert_eq!(refusal(b"OOM no"), Refusal::Full("OOM no".into()));
        let other = "ERR it says: -OOM";
        assert_eq!(refusal(other.as_bytes()), Refusal::Refused(other.into()));
    }

    /// These messages come from Redis 7 and Valkey 8.
    #[test]
    fn transient_states_are_retryable_and_mistakes_are_not() {
        let is_retryable =
            |text: &str| refusal(text.as_bytes()).into_node_error(None).is_retryable();
        for text in [
            "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
            "CLUSTERDOWN Hash slot not served",
            "ERR max number of clients + cluster connections reached",
            "ERR max number of clients reached",
            "LOADING Valkey is loading the dataset in memory",
            "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
            "MISCONF Errors writing to the AOF file: No space left on device",
            "NOREPLICAS Not enough good replicas to write.",
            "OOM command not allowed when used memory > 'maxmemory'.",
            "READONLY You can't write against a read only replica.",
            "TRYAGAIN Multiple keys request during rehashing of slot",
            "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
        ] {
            assert!(is_retryable(text), "{text}");
        }
        for text in [
            "DENIED Redis is running in protected mode",
            "ERR unknown command 'GETT'",
            "MOVED 866 127.0.0.1:7001",
            "NOAUTH Authentication required.",
            "NOPERM this user has no permissions to run the 'get' command",
            "WRONGPASS invalid username-password pair or user is disabled.",
            "WRONGTYPE Operation against a key holding the wrong kind of value",
        ] {
            assert!(!is_retryable(text), "{text}");
        }
    }
}
