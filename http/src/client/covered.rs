//! The client whose policy lasts until the response body ends.

use std::task::{Context, Poll};

use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body::Body;
use mtaio_core::policy::Handover;
use tower_service::Service;

use super::error::ClientError;
use super::repeat::RepeatBody;
use super::service::ClientService;
use crate::headers::grpc_failure;
use crate::{CoveredBody, ResponseFuture};

impl<I, C, B, R> Service<Request<B>> for ClientService<I, C, true>
where
    I: Service<Request<B>, Response = Response<R>, Error: Send + 'static, Future: Send>,
    I: Clone + Send + 'static,
    C: RepeatBody<B>,
    B: Send + 'static,
    R: Body + Send + 'static,
{
    type Response = Response<CoveredBody<R>>;
    type Error = ClientError<I::Error>;
    type Future = ResponseFuture<CoveredBody<R>, Self::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.poll_inner(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let (handover, is_head) = (Handover::default(), request.method() == Method::HEAD);
        let response = self.start(request, Some(handover.clone()));
        let (rt, idle_timeout) = (self.shared.rt.clone(), self.shared.idle_timeout);
        let is_failure = self.shared.is_failure.clone();
        Box::pin(async move {
            let mut response = response.await?;
            let delivery = response.extensions_mut().remove();
            let mut holds = handover.take();
            if let Some(limit) = idle_timeout {
                holds.add_idle_timeout(&rt, limit);
            }
            // Nobody reads such a body, and not every body type knows that it is empty.
            let status = response.status();
            if is_head || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
                holds.release();
            }
            // As in a response head, only a 5xx status counts against the host.
            let is_outage = move |trailers: &HeaderMap| {
                grpc_failure(trailers)
                    .is_some_and(|status| status.is_server_error() && is_failure(status))
            };
            Ok(response.map(|body| CoveredBody::with_holds(body, holds, delivery, is_outage)))
        })
    }
}
