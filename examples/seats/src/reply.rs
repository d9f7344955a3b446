//! The service's responses, independent of the HTTP library.

use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};
use mtaio::cache::LoadError;
use mtaio::monitor::{Page, Registry};
use mtaio_http::server::Rejection;

use crate::backend::BackendError;

/// A response that any HTTP library can send.
pub type Reply = Response<String>;

/// A plain-text response.
pub fn text(text: String) -> Reply {
    typed(text, Registry::CONTENT_TYPE)
}

fn typed(body: String, kind: &'static str) -> Reply {
    let mut reply = Response::new(body);
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    reply
}

/// The live page.
pub fn page(page: &Page) -> Reply {
    let mut reply = typed(page.html(), "text/html; charset=utf-8");
    let policy = HeaderValue::from_static(Page::CONTENT_SECURITY_POLICY);
    reply.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
    reply
}

/// The data from which the live page refreshes itself.
pub fn page_data(page: &Page) -> Reply {
    typed(page.json(), "application/json")
}

/// A response without a body.
pub fn status(status: StatusCode) -> Reply {
    Rejection::new(status).into_response()
}

/// The seats, or 404 if the aircraft does not exist.
pub(crate) fn seats(seats: Option<u32>) -> Reply {
    seats.map_or_else(|| status(StatusCode::NOT_FOUND), |seats| text(seats.to_string()))
}

/// The response if the seats can't be loaded.
pub(crate) fn unavailable(error: &BackendError) -> Reply {
    match error {
        LoadError::Failed(error) => Rejection::from(&**error).into_response(),
        _ => status(StatusCode::GATEWAY_TIMEOUT),
    }
}
