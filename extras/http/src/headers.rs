//! Parses untrusted headers, and formats headers within their limits.

use std::time::Duration;

use http::header::{CONTENT_TYPE, DATE, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use mtaio::Runtime;

pub(crate) const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
pub(crate) const GRPC_PUSHBACK: HeaderName = HeaderName::from_static("grpc-retry-pushback-ms");
pub(crate) const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// Whether this is a gRPC request, which is always a `POST`. A `GET` must never get a gRPC rejection, because it has
/// status 200 and could be cached.
pub(crate) fn is_grpc(method: &Method, headers: &HeaderMap) -> bool {
    let of_type = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    method == Method::POST
        && of_type.is_some_and(|of_type| of_type.starts_with(b"application/grpc"))
}

/// Whether the body is a stream of server-sent events, which may never end.
pub(crate) fn is_event_stream(headers: &HeaderMap) -> bool {
    let of_type = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let of_type = of_type.and_then(|of_type| of_type.split(|&byte| byte == b';').next());
    of_type.is_some_and(|of_type| of_type.trim_ascii().eq_ignore_ascii_case(b"text/event-stream"))
}

/// The HTTP statuses of the gRPC codes, in order from `OK` to `UNAUTHENTICATED`, as `google.rpc.Code` defines them.
const GRPC_CODES: [u16; 17] =
    [200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401];

/// The status of a response. A gRPC call that fails before its first message has status 200, so its code is mapped to
/// an HTTP status instead.
pub(crate) fn status_of<B>(response: &Response<B>) -> StatusCode {
    grpc_failure(response.headers()).unwrap_or(response.status())
}

/// The HTTP status for the gRPC code in headers or trailers, unless there is none or it is `OK`.
pub(crate) fn grpc_failure(fields: &HeaderMap) -> Option<StatusCode> {
    let code =
        fields.get(GRPC_STATUS)?.to_str().ok().filter(|code| is_number(code) && *code != "0")?;
    let code = code.parse().ok().and_then(|code: usize| GRPC_CODES.get(code));
    // A code that gRPC doesn't define counts as `UNKNOWN`.
    let status = code.and_then(|status| StatusCode::from_u16(*status).ok());
    Some(status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR))
}

/// The gRPC code for a rejection with this status.
pub(crate) const fn grpc_code(status: StatusCode) -> &'static str {
    match status.as_u16() {
        499 => "1",
        400 | 422 => "3",
        504 => "4",
        404 => "5",
        403 => "7",
        429 => "8",
        409 => "10",
        501 => "12",
        500 => "13",
        502 | 503 => "14",
        401 => "16",
        _ => "2",
    }
}

/// Returns the delay that a response asks for before the next attempt, from `Retry-After` (in seconds or as a date) or
/// from `grpc-retry-pushback-ms`.
///
/// Returns `None` if the header is missing, malformed, zero or a date in the past. Use your own backoff in that case.
/// Returns [`Duration::MAX`] if a gRPC server asks the client not to retry. Treat that as a permanent error of this
/// call, since other calls don't have to wait.
///
/// A server can ask for any delay, so cap it. [`ClientLayer`](crate::ClientLayer) does all of this for you.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use http::Response;
/// use mtaio_http::client::retry_after;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let response = Response::builder().status(503).header("retry-after", "120").body(())?;
/// assert_eq!(retry_after(&rt, response.headers()), Some(Duration::from_mins(2)));
/// # Ok::<(), http::Error>(())
/// # }).unwrap();
/// ```
#[doc(alias = "Retry-After")]
#[doc(alias = "grpc-retry-pushback-ms")]
pub fn retry_after<R: Runtime>(rt: &R, headers: &HeaderMap) -> Option<Duration> {
    let pause = match headers.get(GRPC_PUSHBACK) {
        Some(pushback) => parse_pushback(pushback),
        None => parse_retry_after(rt, headers)?,
    };
    Some(pause).filter(|pause| !pause.is_zero())
}

/// A negative or malformed value means that the client should not retry.
fn parse_pushback(value: &HeaderValue) -> Duration {
    let millis = value.to_str().ok().and_then(|value| value.trim().parse::<i32>().ok());
    let millis = millis.and_then(|millis| u64::try_from(millis).ok());
    millis.map_or(Duration::MAX, Duration::from_millis)
}

fn parse_retry_after<R: Runtime>(rt: &R, headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if is_number(value) {
        return Some(Duration::from_secs(value.parse().unwrap_or(u64::MAX)));
    }
    let date = |value| httpdate::parse_http_date(value).ok();
    // Prefer the server's `Date` header, because the two hosts' clocks may differ.
    let now = headers.get(DATE).and_then(|now| now.to_str().ok()).and_then(date);
    let now = now.unwrap_or_else(|| rt.wall_clock());
    Some(date(value)?.duration_since(now).unwrap_or_default())
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Rounds a duration up to whole seconds, so that a client doesn't retry too early.
pub(crate) fn whole_seconds(time: Duration) -> u64 {
    time.as_secs().saturating_add(u64::from(time.subsec_nanos() > 0))
}

/// Parses the caller's remaining time in milliseconds. Malformed values are ignored.
pub(crate) fn parse_millis(value: &HeaderValue) -> Option<Duration> {
    let value = value.to_str().ok()?;
    is_number(value).then(|| Duration::from_millis(value.parse().unwrap_or(u64::MAX)))
}

/// The units of `grpc-timeout`, in nanoseconds.
const UNITS: [(char, u64); 6] = [
    ('n', 1),
    ('u', 1_000),
    ('m', 1_000_000),
    ('S', 1_000_000_000),
    ('M', 60 * 1_000_000_000),
    ('H', 3_600 * 1_000_000_000),
];

/// The maximum number of digits in `grpc-timeout`.
const DIGITS: usize = 8;

/// Reads `grpc-timeout`: up to 8 digits and a unit. Malformed values are ignored.
pub(crate) fn parse_grpc_timeout(value: &HeaderValue) -> Option<Duration> {
    let value = value.to_str().ok()?;
    let unit = value.chars().next_back()?;
    let (_, nanos) = UNITS.into_iter().find(|(name, _)| *name == unit)?;
    let amount = value.strip_suffix(unit).filter(|amount| amount.len() <= DIGITS)?;
    let amount = amount.parse::<u32>().ok().filter(|_| is_number(amount))?;
    Some(Duration::from_nanos(nanos).saturating_mul(amount))
}

/// Writes `grpc-timeout` in the finest unit that fits, rounded down. It is at least 1 ns, since gRPC forbids 0.
pub(crate) fn grpc_timeout(left: Duration) -> Option<HeaderValue> {
    let left = left.max(Duration::from_nanos(1));
    let amounts = UNITS.map(|(unit, nanos)| (left.as_nanos() / u128::from(nanos), unit));
    let (amount, unit) = amounts.into_iter().find(|(amount, _)| *amount < 100_000_000)?;
    HeaderValue::try_from(format!("{amount}{unit}")).ok()
}
