// Links each attempt's `job` span to the trace of the request that pushed the job. It needs
// `opentelemetry`, `opentelemetry_sdk` and `tracing-opentelemetry` 0.34.
//
// Use a link, not a parent. A job may run hours later, and be retried many times. With a parent,
// all of those attempts would end up in one huge trace. For the same reason, await the workers
// outside any span of your own.

use mtaio_jobs::JobsBuilder;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::TraceContextExt;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use std::collections::HashMap;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

fn traced<C>(jobs: JobsBuilder<C>) -> JobsBuilder<C> {
    jobs.before_push(|push| {
        let mut headers = HashMap::new();
        TraceContextPropagator::new().inject_context(&Span::current().context(), &mut headers);
        headers.into_iter().for_each(|(name, value)| push.set_header(name, value));
    })
    .around_attempt(async |attempt| {
        if let Some(traceparent) = attempt.header("traceparent") {
            let headers = HashMap::from([("traceparent".to_owned(), traceparent.to_owned())]);
            let request = TraceContextPropagator::new().extract(&headers);
            Span::current().add_link(request.span().span_context().clone());
        }
        attempt.run().await
    })
}
