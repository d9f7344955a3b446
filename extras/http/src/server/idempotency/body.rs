//! Bodies that are read up to a limit.

use std::fmt;
use std::future::poll_fn;
use std::mem;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::Buf;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};

/// The response body of an [`IdempotencyLayer`](super::IdempotencyLayer): the handler's body, or a stored one.
pub struct IdempotencyBody<B: Body> {
    /// The part that was read already.
    start: Vec<u8>,
    rest: Rest<B>,
}

enum Rest<B: Body> {
    Nothing,
    Trailers(HeaderMap),
    Failed(B::Error),
    Unread(Pin<Box<B>>),
}

/// Only boxed fields are ever pinned.
impl<B: Body> Unpin for IdempotencyBody<B> {}

impl<B: Body> IdempotencyBody<B> {
    pub(super) const fn whole(content: Vec<u8>) -> Self {
        Self { start: content, rest: Rest::Nothing }
    }

    pub(super) fn unread(body: B) -> Self {
        Self { start: Vec::new(), rest: Rest::Unread(Box::pin(body)) }
    }

    /// Reads until the end, until there are more than `limit` bytes, or until `is_late` is ready.
    pub(super) async fn read(body: B, limit: usize, is_late: impl Future<Output = ()>) -> Self {
        let mut body = Box::pin(body);
        let mut is_late = pin!(is_late);
        let mut start = Vec::new();
        while start.len() <= limit {
            let next = poll_fn(|cx| match body.as_mut().poll_frame(cx) {
                Poll::Ready(next) => Poll::Ready(Some(next)),
                Poll::Pending => is_late.as_mut().poll(cx).map(|()| None),
            });
            let frame = match next.await {
                None => break,
                Some(None) => return Self { start, rest: Rest::Nothing },
                Some(Some(Err(error))) => return Self { start, rest: Rest::Failed(error) },
                Some(Some(Ok(frame))) => frame,
            };
            match frame.into_data() {
                Ok(mut data) => {
                    while data.has_remaining() {
                        let chunk = data.chunk();
                        start.extend_from_slice(chunk);
                        let length = chunk.len();
                        data.advance(length);
                    }
                }
                Err(frame) => {
                    if let Ok(trailers) = frame.into_trailers() {
                        return Self { start, rest: Rest::Trailers(trailers) };
                    }
                }
            }
        }
        Self { start, rest: Rest::Unread(body) }
    }

    /// The content, if all of it was read.
    pub(super) fn content(&self) -> Option<&[u8]> {
        match self.rest {
            Rest::Nothing | Rest::Trailers(_) => Some(&self.start),
            Rest::Failed(_) | Rest::Unread(_) => None,
        }
    }

    /// Whether reading it has failed.
    pub(super) const fn has_failed(&self) -> bool {
        matches!(self.rest, Rest::Failed(_))
    }

    /// The number of bytes that have been read ahead.
    pub(super) const fn buffered_len(&self) -> usize {
        self.start.len()
    }

    pub(super) fn into_start(self) -> Vec<u8> {
        self.start
    }
}

impl<B: Body<Data: From<Vec<u8>>>> Body for IdempotencyBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        if !self.start.is_empty() {
            let start = mem::take(&mut self.start);
            return Poll::Ready(Some(Ok(Frame::data(start.into()))));
        }
        if let Rest::Unread(body) = &mut self.rest {
            let frame = ready!(body.as_mut().poll_frame(cx));
            return Poll::Ready(frame);
        }
        Poll::Ready(match mem::replace(&mut self.rest, Rest::Nothing) {
            Rest::Trailers(trailers) => Some(Ok(Frame::trailers(trailers))),
            Rest::Failed(error) => Some(Err(error)),
            Rest::Nothing | Rest::Unread(_) => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.start.is_empty()
            && match &self.rest {
                Rest::Nothing => true,
                Rest::Trailers(_) | Rest::Failed(_) => false,
                Rest::Unread(body) => body.is_end_stream(),
            }
    }

    fn size_hint(&self) -> SizeHint {
        let read = self.start.len() as u64;
        match &self.rest {
            Rest::Nothing => SizeHint::with_exact(read),
            // Don't report an exact size, or HTTP/1 would omit the trailers.
            Rest::Trailers(_) | Rest::Failed(_) => SizeHint::default(),
            Rest::Unread(body) => {
                let rest = body.size_hint();
                let mut hint = SizeHint::new();
                hint.set_lower(rest.lower().saturating_add(read));
                if let Some(upper) = rest.upper() {
                    hint.set_upper(upper.saturating_add(read));
                }
                hint
            }
        }
    }
}

impl<B: Body> Default for IdempotencyBody<B> {
    fn default() -> Self {
        Self::whole(Vec::new())
    }
}

/// For [`RejectionText`](crate::server::RejectionText).
impl<B: Body> From<&'static str> for IdempotencyBody<B> {
    fn from(text: &'static str) -> Self {
        Self::whole(text.into())
    }
}

impl<B: Body> fmt::Debug for IdempotencyBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdempotencyBody").field("read", &self.start.len()).finish_non_exhaustive()
    }
}
