// A subscriber that writes logs and exports traces. Build the `provider` with your exporter, and
// pass the subscriber to `tracing::subscriber::set_global_default`. Call the provider's `shutdown`
// before you exit, or the last spans are lost.
//
// A request's span gets an event whenever the request has waited for a limiter or another caller's
// load, and for each extra call of a hedge. The SDK keeps only the first 128 events of a span, and
// loses later ones, even your errors. If a request waits that often, raise the provider's
// `with_max_events_per_span`.
//
// It also needs `opentelemetry` and `opentelemetry_sdk` 0.33, `tracing`, `tracing-opentelemetry`
// 0.34 and `tracing-subscriber`.

use std::collections::HashMap;

use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::{Level, Span, Subscriber};
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt;

fn subscriber(provider: &SdkTracerProvider) -> impl Subscriber + Send + Sync + use<> {
    // This enables mtaio's `DEBUG` events, but not its `DEBUG` spans. With `mtaio=debug` and an
    // OpenTelemetry layer at `info`, `Span::current()` inside a policy would be a span that the
    // layer ignores, and your outgoing calls would lose their `traceparent`.
    let filter = filter_fn(|site| match *site.level() {
        Level::DEBUG => site.is_event() && site.target().starts_with("mtaio"),
        level => level <= Level::INFO,
    });
    tracing_subscriber::registry()
        .with(filter.with_max_level_hint(Level::DEBUG))
        .with(tracing_subscriber::fmt::layer())
        .with(tracing_opentelemetry::layer().with_tracer(provider.tracer("shop")))
}

/// Returns the headers that continue the current trace in an outgoing call.
fn trace_headers() -> HashMap<String, String> {
    let mut headers = HashMap::new();
    TraceContextPropagator::new().inject_context(&Span::current().context(), &mut headers);
    headers
}
