use std::future::{pending, poll_fn, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use http::header::SET_COOKIE;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body::Body;
use mtaio::RuntimeExt;
use tower_service::Service;

use super::Settings;
use super::body::IdempotencyBody;
use super::claim::{Claim, Claimed, Place};
use super::in_flight::SpawnOnDrop;
use super::key::{self, IdempotencyKey, ScopedKey};
use super::problem::Problem;
use super::record::{self, Fingerprint, Found};
use crate::headers::{is_event_stream, is_grpc};
use crate::{ResponseFuture, span};

const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");

/// The service of an [`IdempotencyLayer`](super::IdempotencyLayer).
#[derive(Clone)]
pub struct IdempotencyService<I> {
    inner: I,
    /// Shared, since servers clone their services for each request.
    settings: Arc<Settings>,
}

impl<I> IdempotencyService<I> {
    pub(super) fn new(inner: I, settings: Settings) -> Self {
        Self { inner, settings: Arc::new(settings) }
    }
}

impl<I, B, R> Service<Request<B>> for IdempotencyService<I>
where
    I: Service<Request<B>, Response = Response<R>, Error: Send + 'static, Future: Send>,
    I: Clone + Send + 'static,
    B: Body<Data: Send, Error: Send> + From<Vec<u8>> + Send + 'static,
    R: Body<Data: From<Vec<u8>> + Send, Error: Send> + Send + 'static,
{
    type Response = Response<IdempotencyBody<R>>;
    type Error = I::Error;
    type Future = ResponseFuture<IdempotencyBody<R>, I::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), I::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let (mut head, body) = request.into_parts();
        let key = match self.settings.key(&head) {
            Ok(Some((key, scoped))) => {
                head.extensions.insert(key);
                scoped
            }
            Ok(None) => {
                let response = self.inner.call(Request::from_parts(head, body));
                return Box::pin(async { Ok(response.await?.map(IdempotencyBody::unread)) });
            }
            Err(problem) => return Box::pin(ready(Ok(problem.respond()))),
        };
        // Release any capacity that `poll_ready` reserved, since reading the body can take a while.
        let service = self.inner.clone();
        self.inner = service.clone();
        let settings = Arc::clone(&self.settings);
        Box::pin(async move {
            let body = IdempotencyBody::read(body, settings.max_body, pending()).await;
            if body.has_failed() {
                return Ok(Problem::Unreadable.respond());
            }
            if body.content().is_none_or(|content| content.len() > settings.max_body) {
                return Ok(Problem::TooLarge.respond());
            }
            let (rt, body) = (settings.rt.clone(), body.into_start());
            let work = run(settings, service, key, head, body);
            SpawnOnDrop::new(rt, span::within(span::current(), work)).await
        })
    }
}

impl Settings {
    /// Returns the client's key and the key in the node, or `None` if the request passes through.
    fn key(&self, head: &Parts) -> Result<Option<(IdempotencyKey, ScopedKey)>, Problem> {
        if head.method.is_safe() || is_grpc(&head.method, &head.headers) {
            return Ok(None);
        }
        let key = match key::read(head) {
            Ok(Some(key)) => key,
            Ok(None) if self.is_required => return Err(Problem::Missing),
            Ok(None) => return Ok(None),
            Err(key::Malformed) => return Err(Problem::Malformed),
        };
        let Some(user) = (self.user)(head) else {
            self.warnings.no_user();
            return Err(Problem::NoUser);
        };

        let scoped = ScopedKey::new(&user, &key);
        Ok(Some((key, scoped)))
    }

    /// The record for a response, or `None` if its body is incomplete or too large.
    fn record<R: Body>(
        &self,
        fingerprint: &Fingerprint,
        response: &Response<IdempotencyBody<R>>,
    ) -> Option<Vec<u8>> {
        if response.body().buffered_len() > self.max_body {
            self.warnings.response_too_large(self.max_body);
            return None;
        }

        let content = response.body().content()?;
        let mut headers = response.headers().clone();
        headers.remove(SET_COOKIE);
        Some(record::answered(fingerprint, response.status(), &headers, content))
    }
}

/// Runs a request, or replays the response to the first one.
async fn run<I, B, R>(
    settings: Arc<Settings>,
    service: I,
    key: ScopedKey,
    head: Parts,
    body: Vec<u8>,
) -> Result<Response<IdempotencyBody<R>>, I::Error>
where
    I: Service<Request<B>, Response = Response<R>>,
    B: From<Vec<u8>>,
    R: Body<Data: From<Vec<u8>>>,
{
    let fingerprint = settings.fingerprint(&head, &body);
    let place = Place {
        rt: settings.rt.clone(),
        node: Arc::clone(&settings.node),
        key,
        lease: settings.lease,
        keep_for: settings.keep_for,
        freed_later: Arc::clone(&settings.freed_later),
        warnings: Arc::clone(&settings.warnings),
        eviction: Arc::clone(&settings.eviction),
        _in_flight: Arc::new(settings.in_flight.enter()),
    };
    let claim = match place.claim(&fingerprint).await {
        Ok(Claimed::First(claim)) => claim,
        Ok(Claimed::Repeat(found)) => return Ok(replay(found)),
        Err(_) => return Ok(Problem::Unavailable.respond()),
    };
    let request = Request::from_parts(head, B::from(body));
    // If the handler returns an error or panics, the claim is dropped.
    let response = claim.renewed_while(call(&settings, &claim, service, request)).await?;
    if settings.keeps(response.status(), response.headers()) {
        claim.answer(settings.record(&fingerprint, &response)).await;
    } else {
        claim.free().await;
    }
    Ok(response)
}

/// Calls the handler, and buffers its response if it will be stored.
async fn call<I, B, R>(
    settings: &Settings,
    claim: &Claim,
    mut service: I,
    request: Request<B>,
) -> Result<Response<IdempotencyBody<R>>, I::Error>
where
    I: Service<Request<B>, Response = Response<R>>,
    R: Body,
{
    poll_fn(|cx| service.poll_ready(cx)).await?;
    // The client sees a handler error or panic as an internal server error.
    if settings.keeps(StatusCode::INTERNAL_SERVER_ERROR, &HeaderMap::new()) {
        claim.count();
    }
    let (head, body) = service.call(request).await?.into_parts();
    let is_kept = settings.keeps(head.status, &head.headers);
    if is_kept {
        // Mark the work as done before reading the body, which may panic.
        claim.count();
    }
    let body = if is_kept && !is_event_stream(&head.headers) {
        IdempotencyBody::read(body, settings.max_body, settings.rt.sleep(settings.lease)).await
    } else {
        IdempotencyBody::unread(body)
    };
    Ok(Response::from_parts(head, body))
}

fn replay<R: Body<Data: From<Vec<u8>>>>(found: Found) -> Response<IdempotencyBody<R>> {
    match found {
        Found::Answered { status, mut headers, body } => {
            // A record of an earlier release may hold a cookie.
            headers.remove(SET_COOKIE);
            headers.insert(REPLAYED, HeaderValue::from_static("true"));
            let mut response = Response::new(IdempotencyBody::whole(body));
            *response.status_mut() = status;
            *response.headers_mut() = headers;
            response
        }
        Found::Running => Problem::Running.respond(),
        Found::NotStored => Problem::NotStored.respond(),
        Found::OtherRequest => Problem::OtherRequest.respond(),
    }
}

impl<I: std::fmt::Debug> std::fmt::Debug for IdempotencyService<I> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IdempotencyService").field("inner", &self.inner).finish_non_exhaustive()
    }
}
