//! The response body that reports how it ends.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http_body::{Body, SizeHint};
use pin_project_lite::pin_project;

use super::End;
use super::record::Record;
use crate::body::Polled;
use crate::headers::grpc_failure;

pin_project! {
    /// The response body of a [`MetricsLayer`](super::MetricsLayer), which counts it if it breaks.
    ///
    /// It has the data, trailers, errors and size of the inner body.
    pub struct MetricsBody<B> {
        #[pin]
        body: B,
        // `None` once nothing is left to count.
        record: Option<Record>,
    }
}

impl<B: Body> MetricsBody<B> {
    pub(super) fn new(body: B, record: Option<Record>) -> Self {
        // An empty body may never be polled.
        let record = record.filter(|_| !body.is_end_stream());
        Self { body, record }
    }
}

impl<B: Body> Body for MetricsBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled<B, B::Error> {
        let mut this = self.project();
        let Some(record) = this.record else { return this.body.poll_frame(cx) };
        let frame = ready!(record.watch(|| this.body.as_mut().poll_frame(cx)));

        // A consumer that knows that a frame is the last one doesn't poll again.
        let end = match &frame {
            Some(Ok(data)) if data.is_data() && !this.body.is_end_stream() => {
                return Poll::Ready(frame);
            }
            Some(Ok(last)) => last.trailers_ref().and_then(grpc_failure).map(End::Status),
            Some(Err(_)) => Some(End::Error),
            None => None,
        };
        if let Some(record) = this.record.take() {
            record.end_body(end);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// For the rejections of outer layers.
impl<B: Default> Default for MetricsBody<B> {
    fn default() -> Self {
        Self { body: B::default(), record: None }
    }
}

/// For [`RejectionText`](crate::server::RejectionText).
impl<B: From<&'static str>> From<&'static str> for MetricsBody<B> {
    fn from(text: &'static str) -> Self {
        Self { body: text.into(), record: None }
    }
}

impl<B: fmt::Debug> fmt::Debug for MetricsBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MetricsBody").field("body", &self.body).finish_non_exhaustive()
    }
}
