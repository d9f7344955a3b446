//! A request's `tracing` span. It is a no-op without the `tracing` feature.

cfg_select! {
    feature = "tracing" => {
        pub(crate) use tracing::Span;

        /// Creates a span with the host, and the key if requests are grouped by one, so that the
        /// policy's events include them.
        pub(crate) fn request(host: &str, key: Option<&str>) -> Span {
            tracing::info_span!(target: "mtaio::http", "request", host, key)
        }

        /// Returns the current span.
        pub(crate) fn current() -> Span {
            Span::current()
        }

        pub(crate) fn within<F: Future>(span: Span, future: F) -> impl Future<Output = F::Output> {
            tracing::Instrument::instrument(future, span)
        }
    }
    _ => {
        pub(crate) struct Span;

        pub(crate) const fn request(_: &str, _: Option<&str>) -> Span {
            Span
        }

        pub(crate) const fn current() -> Span {
            Span
        }

        pub(crate) const fn within<F: Future>(_: Span, future: F) -> F {
            future
        }
    }
}
