//! The client whose policy lasts until the response body ends.

use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body::Body;
use mtaio::__private::http::is_idempotent;
use mtaio::__private::{Handover, Holds};
use tower_service::Service;

use super::error::ClientError;
use super::repeat::RepeatBody;
use super::service::ClientService;
use crate::body::Judge;
use crate::headers::{grpc_failure, retry_after};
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
        let is_repeatable =
            is_idempotent(request.method(), request.headers(), request.extensions());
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

            let on_trailers = Box::new(move |trailers: &HeaderMap, holds: &mut Holds| {
                let failure = grpc_failure(trailers).filter(|&status| is_failure(status));
                let Some(status) = failure else { return };

                // As in a response head, only a 5xx status counts against the host, and the maximal delay only
                // forbids a retry.
                if status.is_server_error() {
                    holds.fail();
                }
                let delay = retry_after(&rt, trailers).filter(|&delay| delay != Duration::MAX);
                if let Some(delay) = delay {
                    holds.pause_for(delay);
                }
            });
            let judge = Judge { delivery, is_repeatable, on_trailers };
            Ok(response.map(|body| CoveredBody::with_holds(body, holds, judge)))
        })
    }
}
