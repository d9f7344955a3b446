use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response};
use http_body::Body;
use pin_project_lite::pin_project;
use tower_layer::Layer;
use tower_service::Service;

use super::reject::Rejection;

/// Gives rejections a short body that names their status, such as `Too Many Requests`.
///
/// Without this layer, a [`Rejection`] has an empty body. Put it around the layers that reject requests, or around a
/// whole axum router. Responses that already have a body or a `Content-Type` are unchanged.
///
/// It works with any body type that can be created from a string, including axum's and `Full<Bytes>`. A gRPC server
/// doesn't need it, since its clients get a `grpc-status`.
///
/// # Examples
///
/// ```
/// use std::convert::Infallible;
/// use http::{Request, Response};
/// use mtaio::limit::Rate;
/// use mtaio_http::server::{LimitLayer, RejectionText};
/// use tower::{ServiceBuilder, ServiceExt};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let service = ServiceBuilder::new()
///     .layer(RejectionText)
///     .layer(LimitLayer::rate(&rt, Rate::per_second(1)?, 1, |_| "all clients")?)
///     .service_fn(async |_: Request<()>| Ok::<_, Infallible>(Response::new(String::from("hello"))));
///
/// assert_eq!(service.clone().oneshot(Request::new(())).await?.body(), "hello");
/// assert_eq!(service.oneshot(Request::new(())).await?.body(), "Too Many Requests");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Copy, Debug, Default)]
#[doc(alias = "error page")]
pub struct RejectionText;

/// The service of a [`RejectionText`] layer.
#[derive(Clone, Copy, Debug)]
pub struct RejectionTextService<I>(I);

pin_project! {
    /// The future of a [`RejectionTextService`].
    #[must_use = "futures do nothing unless polled"]
    pub struct RejectionTextFuture<F> {
        #[pin]
        response: F,
        is_head: bool,
    }
}

impl<I> Layer<I> for RejectionText {
    type Service = RejectionTextService<I>;

    fn layer(&self, inner: I) -> RejectionTextService<I> {
        RejectionTextService(inner)
    }
}

impl<I, B, R> Service<Request<B>> for RejectionTextService<I>
where
    I: Service<Request<B>, Response = Response<R>>,
    R: Body + From<&'static str>,
{
    type Response = Response<R>;
    type Error = I::Error;
    type Future = RejectionTextFuture<I::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), I::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let is_head = request.method() == Method::HEAD;
        RejectionTextFuture { response: self.0.call(request), is_head }
    }
}

impl<F, R, E> Future for RejectionTextFuture<F>
where
    F: Future<Output = Result<Response<R>, E>>,
    R: Body + From<&'static str>,
{
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let mut response = ready!(this.response.poll(cx));
        if let Ok(response) = &mut response
            && response.extensions().get::<Rejection>().is_some()
        {
            add_text(response, *this.is_head);
        }
        Poll::Ready(response)
    }
}

fn add_text<R: Body + From<&'static str>>(response: &mut Response<R>, is_head: bool) {
    let status = response.status();
    let is_error = status.is_client_error() || status.is_server_error();
    let text = status.canonical_reason().filter(|_| is_error);
    if let Some(text) = text
        && response.body().is_end_stream()
        && !response.headers().contains_key(CONTENT_TYPE)
    {
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        if is_head {
            headers.insert(CONTENT_LENGTH, text.len().into());
        } else {
            // An inner router may have set `Content-Length` for the empty body. Let the server compute it from the
            // final body, which an outer layer may have replaced.
            headers.remove(CONTENT_LENGTH);
            *response.body_mut() = text.into();
        }
    }
}
