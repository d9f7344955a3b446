// Retries around a generated gRPC client, on tonic's `Channel` or on `mtaio-hyper`'s client. It
// needs `http`, `mtaio-http`, `tonic` and `tower`.
//
// It retries only the calls that no server has processed, and those that the server asks for:
//
// - If connecting failed, or the breaker is open, the code is `UNAVAILABLE`, and the call is
//   retried.
// - If the server sent a pushback, which is a delay in `grpc-retry-pushback-ms`, the call is
//   retried after that delay, unless it is negative.
// - A call that timed out (`DEADLINE_EXCEEDED`), lost its connection (`UNKNOWN`) or got
//   `UNAVAILABLE` without a pushback isn't retried, because it may have arrived. If your methods
//   are idempotent, `verdict` can return `Verdict::Again` for the last of these.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use mtaio::error::find_cause;
use mtaio::policy::{Policy, Retry, Verdict};
use mtaio::{ConfigError, Runtime, with_causes};
use mtaio_http::client::{ClientError, Streaming};
use mtaio_http::{ClientLayer, ClientService};
use tonic::{Code, ConnectError, Status, body::Body};
use tower::{Service, util::MapErr};

type Grpc<I, E> = MapErr<ClientService<I, Streaming>, fn(ClientError<E>) -> Status>;

/// Pass the result to a generated client, as in `StockClient::new(wrap(layer, channel))`.
fn wrap<I, E>(layer: ClientLayer, channel: I) -> Grpc<I, E>
where
    I: Service<http::Request<Body>, Error = E>,
    E: Error + Send + Sync + 'static,
{
    let layer = layer.unsent_if(|error: &E| find_cause::<ConnectError>(error).is_some());
    MapErr::new(layer.streaming().wrap(channel), to_status)
}

fn to_status<E: Error + Send + Sync + 'static>(error: ClientError<E>) -> Status {
    // As a `dyn Error`, it is retryable only if no server can have processed the call.
    let code = match Verdict::of(&error as &(dyn Error + Send + Sync)) {
        _ if error.is_timeout() => Code::DeadlineExceeded,
        Verdict::Stop => Code::Unknown,
        _ => Code::Unavailable,
    };
    let mut status = Status::new(code, with_causes(&error));
    status.set_source(Arc::new(error));
    status
}

fn verdict(status: &Status) -> Verdict {
    if let Some(error) = status.source() {
        return Verdict::of(error);
    }
    // A proxy's 502 is `UNAVAILABLE` too, so retry a response only if the server asks for it.
    let pushback = status.metadata().get("grpc-retry-pushback-ms");
    match (status.code(), pushback.and_then(|delay| delay.to_str().ok()?.parse().ok())) {
        (Code::Unavailable | Code::ResourceExhausted, Some(millis)) => {
            Verdict::After(Duration::from_millis(millis))
        }
        _ => Verdict::Stop,
    }
}

/// Make each call with `retries.run(async |_| stock.clone().reserve(order.clone()).await)`.
fn retries(rt: &impl Runtime) -> Result<Policy<Status>, ConfigError> {
    let retry = Retry::builder().max_attempts(3).classify(verdict).build()?;
    Policy::builder(rt).retry(retry).build()
}
