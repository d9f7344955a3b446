use std::fmt;
use std::marker::PhantomData;
use std::task::{Context, Poll};

use http::{Request, Response};
use tower_service::Service;

use crate::ResponseFuture;

/// Adapts a client with its own request and response types, such as reqwest, to `http::Request` and `http::Response`.
///
/// `Q` is the client's request type, and `R` is its response body type. Both are inferred, so you only spell them out
/// in a struct field: `ClientService<Convert<reqwest::Client, reqwest::Request, reqwest::Body>>`.
///
/// # Examples
///
/// ```
/// use bytes::Bytes;
/// use http::Request;
/// use mtaio_http::{ClientLayer, Convert};
/// use mtaio_tokio::Tokio;
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = ClientLayer::new(&Tokio::current()?)?.wrap(Convert::new(reqwest::Client::new()));
///
/// let request = Request::get("http://users.internal/1").body(Bytes::new())?;
/// let response = reqwest::Response::from(client.send(request).await?);
/// println!("{}", response.text().await?);
/// # Ok(())
/// # }
/// ```
#[doc(alias = "reqwest")]
pub struct Convert<C, Q, R> {
    client: C,
    types: PhantomData<fn(Q) -> R>,
}

impl<C, Q, R> Convert<C, Q, R> {
    /// Wraps a client whose request type can be converted from `http::Request`.
    pub const fn new(client: C) -> Self
    where
        C: Service<Q, Response: Into<Response<R>>>,
    {
        Self { client, types: PhantomData }
    }
}

impl<C, Q, B, R> Service<Request<B>> for Convert<C, Q, R>
where
    C: Service<Q, Response: Into<Response<R>>, Error: Send + 'static, Future: Send + 'static>,
    Q: TryFrom<Request<B>, Error: Into<C::Error>>,
{
    type Response = Response<R>;
    type Error = C::Error;
    type Future = ResponseFuture<R, C::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), C::Error>> {
        self.client.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let response = Q::try_from(request).map(|request| self.client.call(request));
        let response = response.map_err(Into::into);
        Box::pin(async move { Ok(response?.await?.into()) })
    }
}

impl<C: Clone, Q, R> Clone for Convert<C, Q, R> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), types: PhantomData }
    }
}

impl<C: fmt::Debug, Q, R> fmt::Debug for Convert<C, Q, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Convert").field(&self.client).finish()
    }
}
