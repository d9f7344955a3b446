//! A request's `tracing` span. It is a no-op without the `tracing` feature.

#[cfg(feature = "tracing")]
pub(crate) use tracing::Span;

#[cfg(not(feature = "tracing"))]
pub(crate) struct Span;

/// Creates a span with the host, and the key if requests are grouped by one, so that the policy's events include them.
#[cfg(feature = "tracing")]
pub(crate) fn request(host: &str, key: Option<&str>) -> Span {
    tracing::info_span!(target: "mtaio::http", "request", host, key)
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn request(_: &str, _: Option<&str>) -> Span {
    Span
}

/// Returns the current span.
#[cfg(feature = "tracing")]
pub(crate) fn current() -> Span {
    Span::current()
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn current() -> Span {
    Span
}

#[cfg(feature = "tracing")]
pub(crate) fn within<F: Future>(span: Span, future: F) -> impl Future<Output = F::Output> {
    tracing::Instrument::instrument(future, span)
}

#[cfg(not(feature = "tracing"))]
pub(crate) const fn within<F: Future>(_: Span, future: F) -> F {
    future
}
