//! The layer's own error responses, as problem details (RFC 9457).

use std::time::Duration;

use http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderValue, Response, StatusCode};
use http_body::Body;

use super::body::IdempotencyBody;
use crate::server::Rejection;

#[derive(Clone, Copy, Debug)]
pub(super) enum Problem {
    Missing,
    Malformed,
    /// The request has a key, but no user to scope it by.
    NoUser,
    /// The body could not be read.
    Unreadable,
    TooLarge,
    Running,
    /// The response wasn't stored.
    NotStored,
    OtherRequest,
    /// The node is unreachable, full or evicting keys.
    Unavailable,
}

impl Problem {
    pub(super) fn respond<R: Body<Data: From<Vec<u8>>>>(self) -> Response<IdempotencyBody<R>> {
        let (status, title) = match self {
            Self::Missing => (StatusCode::BAD_REQUEST, "Idempotency-Key is missing"),
            Self::Malformed => (StatusCode::BAD_REQUEST, "Idempotency-Key is malformed"),
            Self::NoUser => (StatusCode::UNAUTHORIZED, "Idempotency-Key needs a known user"),
            Self::Unreadable => (StatusCode::BAD_REQUEST, "The request body is incomplete"),
            Self::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "The request is too large"),
            Self::Running => (StatusCode::CONFLICT, "A request with this key is still running"),
            Self::NotStored => {
                (StatusCode::CONFLICT, "The request was executed, but its response was not stored")
            }
            Self::OtherRequest => {
                (StatusCode::UNPROCESSABLE_ENTITY, "This key was used for another request")
            }
            Self::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "Try again later"),
        };
        let mut rejection = Rejection::new(status);
        if matches!(self, Self::Running | Self::Unavailable) {
            rejection.retry_after = Some(Duration::from_secs(1));
        }
        let mut response = rejection.into_response();
        let of_type = HeaderValue::from_static("application/problem+json");
        response.headers_mut().insert(CONTENT_TYPE, of_type);
        if matches!(self, Self::NoUser) {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        let text = format!("{{\"title\":\"{title}\",\"status\":{}}}", status.as_u16());
        *response.body_mut() = IdempotencyBody::whole(text.into_bytes());
        response
    }
}
