//! Conversions to and from the `redis` crate's commands, replies and errors.

use mtaio::cache::NodeError;
use mtaio_redis::__private::commands::{self, Frame};
use redis::{Cmd, ErrorKind, RedisError, RedisResult, ServerError, Value};

pub(crate) fn command(parts: &[&[u8]]) -> Cmd {
    let mut command = Cmd::new();
    for part in parts {
        command.arg(part);
    }
    command
}

/// Converts a reply, turning error replies into `Err`.
pub(crate) fn reply(reply: RedisResult<Value>, is_cluster: bool) -> Result<Frame, NodeError> {
    match reply.map(frame) {
        Ok(Frame::Error(error)) => Err(commands::refused(&error)),
        Ok(frame) => Ok(frame),
        // A cluster connection follows redirects, but runs out of retries while a slot is migrating.
        Err(error) if is_cluster && matches!(error.code(), Some("ASK" | "MOVED")) => {
            Err(NodeError::unavailable(error))
        }
        Err(error) => Err(node_error(error)),
    }
}

fn frame(value: Value) -> Frame {
    match value {
        Value::Nil => Frame::Null,
        Value::Int(number) => Frame::Integer(number),
        Value::BulkString(bytes) => Frame::Bulk(bytes),
        Value::Array(values) | Value::Set(values) => {
            Frame::Array(values.into_iter().map(frame).collect())
        }
        Value::Map(pairs) => Frame::Map(
            pairs.into_iter().flat_map(|(key, value)| [frame(key), frame(value)]).collect(),
        ),
        Value::Okay => Frame::Ok,
        Value::SimpleString(text) => Frame::Line(text.into()),
        // `CLUSTER INFO` in RESP3.
        Value::VerbatimString { text, .. } => Frame::Bulk(text.into()),
        Value::ServerError(error) => Frame::Error(server_text(&error)),
        // None of the node's commands returns these.
        other => Frame::Line(format!("{other:?}").into()),
    }
}

/// The error as the server sent it.
fn server_text(error: &ServerError) -> Vec<u8> {
    text(error.code(), error.details())
}

fn text(code: &str, detail: Option<&str>) -> Vec<u8> {
    match detail {
        Some(detail) => format!("{code} {detail}").into(),
        None => code.into(),
    }
}

fn node_error(error: RedisError) -> NodeError {
    match (error.code(), error.kind()) {
        (Some(code), _) => commands::refused(&text(code, error.detail())),
        (None, ErrorKind::Parse | ErrorKind::UnexpectedReturnType) => {
            NodeError::protocol(error.to_string())
        }
        (None, ErrorKind::AuthenticationFailed | ErrorKind::InvalidClientConfig) => {
            NodeError::refused(error.to_string())
        }
        (None, _) => NodeError::unavailable(error),
    }
}
