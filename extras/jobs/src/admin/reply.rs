//! Responses, and the failures that become error responses.

use std::fmt::Display;
use std::time::Duration;

use http::header::{
    ALLOW, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderValue, Response, StatusCode};
use mtaio::time::timeout;
use mtaio::with_causes;
use serde_json::{Value, json};

use super::page;
use crate::queue::Shared;
use crate::store::StoreError;

/// The longest part of a request that an error message quotes, in characters.
const MAX_QUOTED: usize = 200;

/// Why a request failed.
#[derive(Clone)]
pub(super) struct Failure {
    status: StatusCode,
    pub(super) message: String,
    /// The value of the `Allow` header.
    allowed_methods: Option<&'static str>,
}

impl Failure {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), allowed_methods: None }
    }

    /// A part of the request has an invalid value.
    pub(super) fn invalid(field: &str, value: &str, expected: impl Display) -> Self {
        let message = format!("invalid `{field}`: {}, expected {expected}", quote(value));
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// There is no route, queue or job with this name.
    pub(super) fn not_found(kind: &str, name: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, format!("no such {kind}: {}", quote(name)))
    }

    pub(super) fn wrong_method(method: &str, allowed: &'static str) -> Self {
        let message = format!("invalid method: {}, expected {allowed}", quote(method));
        Self { status: StatusCode::METHOD_NOT_ALLOWED, message, allowed_methods: Some(allowed) }
    }

    pub(super) fn into_response(self) -> Response<String> {
        let mut response = json_response(&json!({ "error": self.message }));
        *response.status_mut() = self.status;
        if let Some(methods) = self.allowed_methods {
            response.headers_mut().insert(ALLOW, HeaderValue::from_static(methods));
        }
        response
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, with_causes(&error))
    }
}

pub(super) fn quote(value: &str) -> String {
    match value.char_indices().nth(MAX_QUOTED) {
        Some((end, _)) => format!("{:?}...", &value[..end]),
        None => format!("{value:?}"),
    }
}

/// Limits how long a request waits for the queue's store.
pub(super) async fn within<T>(
    queue: &Shared,
    limit: Duration,
    call: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    timeout(&queue.info.rt, limit, call).await.unwrap_or_else(|_elapsed| {
        let message = format!("the job store did not respond within {} s", limit.as_secs());
        Err(Failure::new(StatusCode::GATEWAY_TIMEOUT, message))
    })
}

pub(super) fn json_response(body: &Value) -> Response<String> {
    response("application/json", body.to_string())
}

pub(super) fn html_response(body: String) -> Response<String> {
    response("text/html; charset=utf-8", body)
}

fn response(content_type: &'static str, body: String) -> Response<String> {
    let headers = [
        (CONTENT_TYPE, content_type),
        (CACHE_CONTROL, "no-store"),
        (CONTENT_SECURITY_POLICY, page::CONTENT_SECURITY_POLICY),
        (REFERRER_POLICY, "same-origin"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    let mut response = Response::new(body);
    response
        .headers_mut()
        .extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
