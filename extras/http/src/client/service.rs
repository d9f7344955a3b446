//! Sends one request.
//!
//! Three nested loops can send it again. Only the outermost uses the retry budget:
//!
//! | loop | runs in | sends the request again if |
//! | --- | --- | --- |
//! | retries and hedges | the policy, which calls [`Exchange::attempt`] | it has failed or is slow, and its [`Repeats`] allow that |
//! | failover | `Endpoints::run_until_sent`, from [`Exchange::fail_over`] | it may not be retried, but is still unsent. It moves to another endpoint |
//! | resends | [`Exchange::send`] | the connection has declined it, or couldn't be opened. It stays with its host, as [`Resends`] allows |
//!
//! Four places record whether it was sent, each for another reader:
//!
//! | place | covers | is read to decide |
//! | --- | --- | --- |
//! | [`Delivery`], which the inner client fills in | one send | whether to resend it. The next two are derived from it |
//! | [`Tracker`] | the latest attempt, even after its timeout | whether to fail over |
//! | [`State::delivery`] | the latest send, unless it failed unsent | whether the caller's error says that the request is unsent |
//! | [`State::sent`] | the number of attempts that have begun | whether a request that is sent only once has had its attempt, and whether a 409 is about an earlier attempt |

use std::borrow::Cow;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::mem;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use http::header::HOST;
use http::request::Parts;
use http::uri::Authority;
use http::{Request, Response, StatusCode, Uri};
use mtaio::__private::http::{Delivery, Failover, Prefer, Undelivered, has_idempotency_key};
use mtaio::__private::{CallContext, FailureText, Handover, excuse_attempt};
use mtaio::policy::{Attempt, Endpoints, Policy, PolicyError};
use mtaio::{Runtime, RuntimeExt};
use parking_lot::Mutex;
use tower_service::Service;

use super::base_url::BaseUrl;
use super::error::{ClientError, Failure, SentOnce};
use super::forward;
use super::hosts::Shared;
use super::redact::{HiddenPorts, redact_port};
use super::repeat::{Cloned, RepeatBody, Repeats};
use super::responses::Class;
use super::serving::LastSuccess;
use super::unsent::{Resends, Status, Tracker, blames_host};
use crate::headers::{is_grpc, status_of};
use crate::{ResponseFuture, span};

/// A client wrapped by a [`ClientLayer`](super::ClientLayer).
#[derive(Clone, Debug)]
pub struct ClientService<I, C = Cloned, const COVERS_BODIES: bool = false> {
    inner: I,
    pub(super) shared: Shared,
    body: PhantomData<fn(C)>,
}

impl<I, C, const COVERS_BODIES: bool> ClientService<I, C, COVERS_BODIES> {
    pub(super) const fn new(inner: I, shared: Shared) -> Self {
        Self { inner, shared, body: PhantomData }
    }

    /// Converts `response` into an error, or returns `None` if its status isn't a
    /// [failure](super::ClientLayer::failure_if).
    ///
    /// The error is [`Retryable`](mtaio::Retryable) and carries `Retry-After`, so it makes a good source for your
    /// own error type. After a 5xx status, a request that isn't idempotent may have taken effect, so
    /// its error is [`Failure::Unrepeatable`], which isn't retryable.
    pub fn failure<R>(&self, response: &Response<R>) -> Option<Failure> {
        let is_idempotent = response.extensions().get::<NotIdempotent>().is_none();
        match self.shared.failure(response)? {
            Failure::Status { status, retry_after }
                if status.is_server_error() && !is_idempotent =>
            {
                Some(Failure::Unrepeatable { status, retry_after })
            }
            failure => Some(failure),
        }
    }

    /// Sends a request. This is shorthand for tower's `poll_ready` followed by `call`.
    ///
    /// # Errors
    ///
    /// [`ClientError`] if there is no response. A response with any status is `Ok`.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the attempt in flight and any retries. The server may already have received the
    /// request.
    pub async fn send<B, R>(
        &self,
        request: Request<B>,
    ) -> Result<Response<R>, ClientError<I::Error>>
    where
        I: Service<Request<B>>,
        Self: Service<Request<B>, Response = Response<R>, Error = ClientError<I::Error>> + Clone,
    {
        let mut service = self.clone();
        poll_fn(|cx| service.poll_ready(cx)).await?;
        service.call(request).await
    }
}

impl<I, C, B, R> Service<Request<B>> for ClientService<I, C>
where
    I: Service<Request<B>, Response = Response<R>, Error: Send + 'static, Future: Send>,
    I: Clone + Send + 'static,
    C: RepeatBody<B>,
    B: Send + 'static,
    R: Send + 'static,
{
    type Response = Response<R>;
    type Error = ClientError<I::Error>;
    type Future = ResponseFuture<R, Self::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.poll_inner(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        self.start(request, None)
    }
}

impl<I, C, const COVERS_BODIES: bool> ClientService<I, C, COVERS_BODIES> {
    pub(super) fn poll_inner<B>(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), ClientError<I::Error>>>
    where
        I: Service<Request<B>>,
    {
        let failed =
            |error| ClientError::new(PolicyError::Failed(Failure::NoResponse), Some(error), None);
        self.inner.poll_ready(cx).map_err(failed)
    }

    /// Starts a request. If it succeeds, its permits end with the response head or go to `handover`.
    pub(super) fn start<B, R>(
        &mut self,
        request: Request<B>,
        handover: Option<Handover>,
    ) -> ResponseFuture<R, ClientError<I::Error>>
    where
        I: Service<Request<B>, Response = Response<R>, Error: Send + 'static, Future: Send>,
        I: Clone + Send + 'static,
        C: RepeatBody<B>,
        B: Send + 'static,
        R: Send + 'static,
    {
        // Send the request with the service that was polled ready, and leave a clone in its place.
        let clone = self.inner.clone();
        let service = mem::replace(&mut self.inner, clone);
        let shared = self.shared.clone();
        Box::pin(async move {
            let counted = shared.responses.begin();
            let (mut head, body) = request.into_parts();
            let endpoints = shared.endpoints.as_ref();
            if endpoints.is_some() {
                forward::reset_connection(&mut head);
            }
            let name = if endpoints.is_some() {
                Cow::Borrowed(ENDPOINTS)
            } else {
                authority(&head, &shared.hidden_ports)
            };
            // The map has logged why the host's policy can't be built.
            let Ok(host) = shared.host(&head, &name) else {
                return Err(ClientError::new(PolicyError::Failed(Failure::Permanent), None, None));
            };
            let span = span::request(&name, shared.key_of(&host));
            let repeats = Repeats::of::<B, C>(&head, &body);
            let sent_once = match repeats {
                Repeats::Never(reason) => Some(reason),
                Repeats::AfterFailure | Repeats::AnyTime => None,
            };
            let exchange = Exchange {
                shared: &shared,
                last_success: &host.last_success,
                repeat_body: C::repeat,
                may_repeat: sent_once.is_none(),
                has_key: has_idempotency_key(&head.headers),
                has_max_silence: shared.has_max_silence(&host),
                tracker: endpoints.map(|_| Tracker::default()),
                failure_text: FailureText::if_logged(),
                state: Mutex::new(State {
                    next: Some((service, head, body)),
                    is_reserved: true,
                    sent: 0,
                    in_flight: 0,
                    last: None,
                    delivery: None,
                }),
            };
            let attempt = |_attempt| exchange.attempt(None);
            let first = match repeats {
                Repeats::AnyTime => Attempt::FIRST,
                Repeats::AfterFailure => Attempt::ALONE,
                Repeats::Never(_) => Attempt::ONLY,
            };
            let context = CallContext::new(handover.as_ref(), exchange.failure_text.as_ref());
            let call = async {
                match endpoints {
                    // Boxed, so that other requests don't pay for its size.
                    Some(endpoints) => {
                        Box::pin(exchange.fail_over(endpoints, &host.policy, &context, first)).await
                    }
                    None => host.policy.run_in(&context, first, attempt).await,
                }
            };
            let result = span::within(span, exchange.release_at_waits(call)).await;
            let State { last, delivery, .. } = exchange.state.into_inner();
            let error = match last {
                // Return the last response even if the policy has failed: any status is `Ok` for the caller.
                Some(Last { result: Ok(mut response), has_failed }) => {
                    if has_failed && sent_once == Some(SentOnce::Method) {
                        response.extensions_mut().insert(NotIdempotent);
                    }
                    // The covered body has to tell a failed upload from a failed host.
                    if let Some(delivery) = delivery.filter(|_| handover.is_some()) {
                        response.extensions_mut().insert(delivery);
                    }
                    counted.end(Class::of(status_of(&response)));
                    return Ok(response);
                }
                Some(Last { result: Err(error), .. }) => Some(error),
                None => None,
            };
            counted.end(Class::NoResponse);

            let policy = result.err().unwrap_or(PolicyError::Failed(Failure::NoResponse));
            let is_unsent = sent_once.is_some()
                && delivery.is_none_or(|delivery| delivery.undelivered().is_some());
            Err(ClientError::new(policy, error, sent_once).unsent_if(is_unsent))
        })
    }
}

/// A response extension that marks the failure of a request that isn't idempotent.
#[derive(Clone, Copy)]
struct NotIdempotent;

/// The policy key of the requests that go to the layer's endpoints.
const ENDPOINTS: &str = "endpoints";

/// The host and port of a request, in lower case and without a password.
fn authority<'a>(head: &'a Parts, hidden_ports: &HiddenPorts) -> Cow<'a, str> {
    let host = || head.headers.get(HOST)?.to_str().ok();
    let authority = head.uri.authority().map(Authority::as_str).or_else(host);
    let authority = authority.and_then(|authority| authority.rsplit('@').next()).unwrap_or("");
    if let Some(redacted) = redact_port(authority, &head.uri) {
        return Cow::Owned(hidden_ports.name(authority, redacted.to_ascii_lowercase()));
    }
    if authority.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Cow::Owned(authority.to_ascii_lowercase());
    }
    Cow::Borrowed(authority)
}

/// Awaits `response`. A timeout says nothing about the host while the client waits for more of `upload`'s body.
///
/// The policy learns of a stall only in a poll. A timeout causes one, but a drop doesn't, so with
/// `has_max_silence` the task is woken whenever a stall begins or ends.
fn excusing_stalls<F: Future>(
    mut response: Pin<&mut F>,
    upload: Option<&Delivery>,
    has_max_silence: bool,
) -> impl Future<Output = F::Output> {
    poll_fn(move |cx| {
        let polled = response.as_mut().poll(cx);
        let watcher = || has_max_silence.then(|| cx.waker().clone());
        if polled.is_pending() && upload.is_some_and(|upload| upload.is_body_pending(watcher())) {
            excuse_attempt();
        }
        polled
    })
}

/// All attempts of one request.
///
/// They run in one task, so the lock is never contended. It is held only to take values out and to put them
/// back.
struct Exchange<'a, I, B, R, E> {
    shared: &'a Shared,
    last_success: &'a LastSuccess,
    repeat_body: fn(&B) -> Option<B>,
    /// Whether the request may be sent again after it has been sent.
    may_repeat: bool,
    /// Whether it has an `Idempotency-Key`.
    has_key: bool,
    has_max_silence: bool,
    /// Present if the request goes to the endpoints.
    tracker: Option<Tracker>,
    failure_text: Option<FailureText>,
    state: Mutex<State<I, B, R, E>>,
}

struct State<I, B, R, E> {
    /// The service and the request of the next attempt.
    next: Option<(I, Parts, B)>,
    /// Whether that service is the one that the caller polled ready.
    is_reserved: bool,
    /// The number of attempts started.
    sent: u32,
    in_flight: u32,
    /// The last attempt that ended.
    last: Option<Last<R, E>>,
    /// What the inner client reports about the latest send. `None` if there was none, or if it failed unsent.
    delivery: Option<Delivery>,
}

struct Last<R, E> {
    result: Result<Response<R>, E>,
    /// Also true for a response whose status counts as a failure.
    has_failed: bool,
}

/// Counts an attempt as in flight until it ends or is dropped.
struct InFlight<'a, I, B, R, E>(&'a Mutex<State<I, B, R, E>>);

impl<I, B, R, E> Drop for InFlight<'_, I, B, R, E> {
    fn drop(&mut self) {
        self.0.lock().in_flight -= 1;
    }
}

/// The inner client's error, and why the request wasn't processed if that is certain.
struct NoResponse<E> {
    error: E,
    reason: Option<Undelivered>,
    has_body_failed: bool,
    /// The root cause, if the inner client has reported it.
    cause: Option<String>,
}

impl<I, B, R, E> Exchange<'_, I, B, R, E>
where
    I: Service<Request<B>, Response = Response<R>, Error = E> + Clone,
    E: 'static,
{
    /// Runs the policy. The request holds no connection while it waits for a limiter or backs off.
    async fn release_at_waits<F: Future>(&self, call: F) -> F::Output {
        let mut call = pin!(call);
        poll_fn(|cx| {
            let polled = call.as_mut().poll(cx);
            if polled.is_pending() {
                self.release();
            }
            polled
        })
        .await
    }

    /// Drops anything that holds a connection, unless an attempt is in flight.
    fn release(&self) {
        let mut state = self.state.lock();
        if state.in_flight > 0 {
            return;
        }
        let failed = state.last.take_if(|last| last.has_failed && last.result.is_ok());
        let reserved = if mem::take(&mut state.is_reserved) { state.next.take() } else { None };
        drop(state);
        drop(failed);
        if let Some((ready, head, body)) = reserved {
            // A clone holds no reserved capacity. It is polled for readiness when the next attempt starts.
            let service = ready.clone();
            drop(ready);
            self.state.lock().next = Some((service, head, body));
        }
    }

    /// Takes the request for an attempt, and puts a copy in its place if its body can be replayed.
    fn begin(&self) -> Option<(I, Parts, B)> {
        let is_unsent = self.tracker.as_ref().is_some_and(Tracker::is_unsent);
        if !self.may_repeat && !is_unsent && self.state.lock().sent > 0 {
            return None;
        }
        let (service, head, body) = self.state.lock().next.take()?;
        let copy = (self.repeat_body)(&body).map(|copy| (service.clone(), head.clone(), copy));
        let mut state = self.state.lock();
        state.next = copy;
        state.is_reserved = false;
        state.sent += 1;
        state.in_flight += 1;
        let before = state.last.take();
        drop(state);
        // The previous attempt's response is no longer needed. Dropping it frees its connection.
        drop(before);
        Some((service, head, body))
    }

    /// Copies the request for a resend within an attempt.
    fn copy(&self) -> Option<(Parts, B)> {
        let (service, head, body) = self.state.lock().next.take()?;
        let copy = (self.repeat_body)(&body).map(|copy| (head.clone(), copy));
        self.state.lock().next = Some((service, head, body));
        copy
    }

    /// Makes an attempt: the first one, or a retry if the request allows it. `endpoint` has the
    /// request's URL at the endpoint that was chosen for it.
    async fn attempt(&self, endpoint: Option<Failover>) -> Result<(), Failure> {
        let (service, head, body) = self.begin().ok_or(Failure::NotRepeated)?;
        let in_flight = InFlight(&self.state);
        let began = self.shared.rt.now();
        let result = self.send(service, head, body, endpoint.as_ref()).await;
        let failure = match &result {
            Ok(response) => self.failure(response),
            Err(failed) if failed.has_body_failed => {
                excuse_attempt();
                Some(Failure::RequestBody)
            }
            // Even a permanent error, such as an expired certificate, is then an outage of this endpoint only.
            Err(failed) if endpoint.is_some() && blames_host(failed.reason) => {
                Some(Failure::NoResponse)
            }
            Err(failed) if self.is_permanent(failed) => Some(Failure::Permanent),
            Err(_) => Some(Failure::NoResponse),
        };
        // An ejected endpoint locks out nobody, since it is still the last resort.
        if endpoint.is_none() && self.last_success.record(failure, began, self.shared.rt.now()) {
            excuse_attempt();
        }
        if let Some((text, failure)) = self.failure_text.as_ref().zip(failure) {
            let cause = result.as_ref().err().and_then(|failed| self.root_cause(failed));
            text.set(cause.map(|cause| format!("{failure}: {cause}")));
        }

        let result = result.map_err(|failed| failed.error);
        let before = self.state.lock().last.replace(Last { result, has_failed: failure.is_some() });
        drop(before);
        drop(in_flight);
        failure.map_or(Ok(()), Err)
    }

    /// Runs the policy with an endpoint for each attempt.
    async fn fail_over(
        &self,
        endpoints: &Endpoints<BaseUrl>,
        policy: &Policy<Failure>,
        context: &CallContext<'_>,
        first: Attempt,
    ) -> Result<(), PolicyError<Failure>>
    where
        I: Service<Request<B>, Future: Send> + Send,
        B: Send,
        R: Send,
        E: Send,
    {
        let target = self.state.lock().next.as_ref().map(|(_, head, _)| head.uri.clone());
        let target = target.ok_or(PolicyError::Failed(Failure::NotRepeated))?;
        // Checked outside the policy, so that a bad request uses no quota and says nothing about an endpoint's health.
        if !forward::is_confined(target.path()) {
            return Err(PolicyError::Failed(Failure::Permanent));
        }

        let tracker = self.tracker.clone();
        let is_unsent = move || tracker.as_ref().is_some_and(Tracker::is_unsent);
        let attempt = |base: Arc<BaseUrl>, untried| self.attempt_at(base.join(&target), untried);
        endpoints.run_until_sent(policy, context, first, Box::new(is_unsent), attempt).await
    }

    /// Makes an attempt at an endpoint. `url` is `None` if the request's path can't be appended to
    /// its base URL.
    async fn attempt_at(
        &self,
        url: Option<Uri>,
        untried: impl Fn() -> Vec<(Arc<BaseUrl>, Prefer)> + Send + Sync + 'static,
    ) -> Result<(), Failure> {
        let Some(url) = url else {
            self.track(|| Status::Final);
            return Err(Failure::Permanent);
        };
        let untried = Arc::new(move || {
            untried().into_iter().map(|(base, prefer)| (base.to_uri(), prefer)).collect()
        });
        self.attempt(Some(Failover { url, untried })).await
    }

    /// Whether the request could be sent again. One whose body can't be replayed never moves on.
    fn has_copy(&self) -> bool {
        self.state.lock().next.is_some()
    }

    /// Updates the tracker. A request that may be retried leaves its failures to the retry.
    fn track(&self, status: impl FnOnce() -> Status) {
        if let Some(tracker) = &self.tracker {
            let is_tracked = !self.may_repeat && self.has_copy();
            tracker.set(if is_tracked { status() } else { Status::Final });
        }
    }

    fn root_cause(&self, failed: &NoResponse<E>) -> Option<String> {
        (self.shared.root_cause)(&failed.error).or_else(|| failed.cause.clone())
    }

    fn is_permanent(&self, failed: &NoResponse<E>) -> bool {
        matches!(failed.reason, Some(Undelivered::Invalid | Undelivered::Untrusted))
            || self.shared.is_permanent.as_ref().is_some_and(|is| is(&failed.error))
    }

    fn failure(&self, response: &Response<R>) -> Option<Failure> {
        // The server is still processing an earlier attempt, whose response was lost or is late.
        let is_running = self.has_key && response.status() == StatusCode::CONFLICT;
        if is_running && self.state.lock().sent > 1 {
            return Some(self.shared.failure_of(response));
        }
        self.shared.failure(response)
    }

    /// Sends the request, and resends it to the same host while that is known to be safe.
    async fn send(
        &self,
        mut service: I,
        mut head: Parts,
        mut body: B,
        endpoint: Option<&Failover>,
    ) -> Result<Response<R>, NoResponse<E>> {
        let mut resends = Resends::new(!self.may_repeat && endpoint.is_none());
        loop {
            if let Some(endpoint) = endpoint {
                head.uri = endpoint.url.clone();
                head.headers.remove(HOST);
            }
            self.track(|| Status::Unsent);
            poll_fn(|cx| service.poll_ready(cx))
                .await
                .map_err(|error| self.no_response(error, None))?;

            let delivery = Delivery::new(endpoint.filter(|_| self.has_copy()).cloned());
            head.extensions.insert(delivery.clone());
            self.track(|| Status::InFlight(delivery.clone()));
            self.state.lock().delivery = Some(delivery.clone());
            // A gRPC stream may keep its request open while it waits for the host.
            let upload = (!is_grpc(&head.method, &head.headers)).then_some(&delivery);
            let result = {
                let response = pin!(service.call(Request::from_parts(head, body)));
                excusing_stalls(response, upload, self.has_max_silence).await
            };
            let failed = match result {
                Ok(response) => {
                    self.track(|| Status::Final);
                    return Ok(response);
                }
                Err(error) => self.no_response(error, Some(&delivery)),
            };
            if failed.reason.is_some() {
                self.state.lock().delivery = None;
            }

            let delay = failed.reason.and_then(|reason| resends.next(&self.shared.rt, reason));
            let Some((delay, copy)) = delay.and_then(|delay| Some((delay, self.copy()?))) else {
                return Err(failed);
            };
            drop(failed);
            (head, body) = copy;
            if !delay.is_zero() {
                self.shared.rt.sleep(delay).await;
            }
        }
    }

    /// Combines what the inner client has reported about an error with `unsent_if` and `body_error_if`.
    fn no_response(&self, error: E, delivery: Option<&Delivery>) -> NoResponse<E> {
        let reported = delivery.and_then(Delivery::undelivered);
        let is_unsent = || self.shared.is_unsent.as_ref().is_some_and(|is| is(&error));
        let reason = reported.or_else(|| is_unsent().then_some(Undelivered::Unreachable));
        self.track(|| if blames_host(reason) { Status::Unsent } else { Status::Final });
        // The client was promised a failover, even if the policy has no retry left.
        if blames_host(reason) && delivery.is_some_and(Delivery::has_moved_on) {
            // This overrides `track`, which marks a retryable request as final.
            if let Some(tracker) = &self.tracker {
                tracker.set(Status::Unsent);
            }
        }

        let has_body_failed = delivery.is_some_and(Delivery::has_body_failed)
            || self.shared.is_body_error.as_ref().is_some_and(|is| is(&error));
        let cause = delivery.and_then(Delivery::take_root_cause);
        NoResponse { error, reason, has_body_failed, cause }
    }
}
