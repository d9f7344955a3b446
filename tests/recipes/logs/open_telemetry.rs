//! The page's subscriber, with an in-memory exporter.

use std::future::pending;

use futures::future::join;
use mtaio::TtlCache;
use mtaio::limit::{Rate, RateLimiter};
use mtaio::policy::{Attempt, Hedge, Policy, UnlessPermanent};
use mtaio_test::log::set_subscriber;
use mtaio_tokio::StrictTokio;
use opentelemetry_sdk::trace::{InMemorySpanExporter, SpanData};
use tokio::time::sleep;
use tracing::level_filters::LevelFilter;
use tracing::{Instrument, info_span};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;

use crate::support::SECOND;

recipe!("examples/recipes/tracing_opentelemetry.rs");

fn provider() -> (SdkTracerProvider, InMemorySpanExporter) {
    let exporter = InMemorySpanExporter::default();
    (SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build(), exporter)
}

/// Each event of `span` as its message, followed by the value of `field` if it has one.
fn events(span: &SpanData, field: &str) -> Vec<String> {
    let line = |event: &opentelemetry::trace::Event| {
        let value = event.attributes.iter().find(|pair| pair.key.as_str() == field);
        value.map_or(event.name.to_string(), |pair| format!("{}: {}", event.name, pair.value))
    };
    span.events.iter().map(line).collect()
}

/// Handles a request whose call succeeds at its second attempt, and returns what that one sends.
async fn outgoing_traceparent() -> Option<String> {
    let supplier = Policy::standard(&StrictTokio, UnlessPermanent).named("supplier").unwrap();
    let call = async |attempt: Attempt| {
        anyhow::ensure!(!attempt.is_first(), "503");
        Ok(trace_headers().remove("traceparent"))
    };
    async { supplier.run(call).await.unwrap() }.instrument(info_span!("request")).await
}

#[tokio::test(start_paused = true)]
async fn an_outgoing_call_continues_the_requests_trace() {
    let (provider, exporter) = provider();
    let _guard = set_subscriber(subscriber(&provider));
    let traceparent = outgoing_traceparent().await;

    let spans = exporter.get_finished_spans().unwrap();
    let [request] = spans.as_slice() else { panic!("expected one span: {spans:#?}") };
    let ids = &request.span_context;
    assert_eq!(traceparent, Some(format!("00-{}-{}-01", ids.trace_id(), ids.span_id())));
    assert_eq!(events(request, "policy"), ["an attempt failed and will be retried: supplier"]);
}

#[tokio::test(start_paused = true)]
async fn debug_spans_that_only_the_log_layer_sees_remove_the_traceparent() {
    for (targets, is_sent) in [("info", true), ("info,mtaio=debug", false)] {
        let (provider, _exporter) = provider();
        let logs = tracing_subscriber::fmt::layer().with_writer(std::io::sink);
        let traces = tracing_opentelemetry::layer().with_tracer(provider.tracer("shop"));
        let subscriber = tracing_subscriber::registry()
            .with(logs.with_filter(targets.parse::<Targets>().unwrap()))
            .with(traces.with_filter(LevelFilter::INFO));

        let _guard = set_subscriber(subscriber);
        assert_eq!(outgoing_traceparent().await.is_some(), is_sent, "{targets}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_requests_waits_are_events_of_its_only_span() {
    let (provider, exporter) = provider();
    let _guard = set_subscriber(subscriber(&provider));
    let rt = StrictTokio;
    let limiter = RateLimiter::new(&rt, Rate::per_second(1).unwrap(), 1).unwrap();
    let cache = TtlCache::<u32, u32>::new(&rt, 10).unwrap();
    let hedge = Hedge::after(SECOND).unwrap();

    let load = async || {
        sleep(4 * SECOND).await;
        anyhow::Ok(4)
    };
    let request = async {
        tracing::debug!("the application's own detail");
        limiter.acquire().await.unwrap();
        cache.get_or_load(&7, load).await.unwrap();
        let call = async |attempt: Attempt| match attempt.is_first() {
            true => pending().await,
            false => anyhow::Ok(()),
        };
        hedge.run(&rt, call).await.unwrap();
    };
    limiter.acquire().await.unwrap();
    let (loaded, ()) =
        join(cache.get_or_load(&7, load), request.instrument(info_span!("request"))).await;
    loaded.unwrap();

    let spans = exporter.get_finished_spans().unwrap();
    let [request] = spans.as_slice() else { panic!("expected one span: {spans:#?}") };
    let expected = [
        "a call waited for a limiter: 1s",
        "a caller shared the load of another one: 3s",
        "a hedge started another call",
    ];
    assert_eq!(events(request, "waited"), expected);
}

#[tokio::test]
async fn a_policys_span_belongs_to_the_span_in_which_run_was_called() {
    let (provider, exporter) = provider();
    let traces = tracing_opentelemetry::layer().with_tracer(provider.tracer("shop"));
    let _guard = set_subscriber(tracing_subscriber::registry().with(traces));
    let policy = Policy::builder(&StrictTokio).build().unwrap();
    let call = async |_| anyhow::Ok(());

    let request = async {
        policy.run(call).instrument(info_span!("too late")).await.unwrap();
        async { policy.run(call).await }.instrument(info_span!("in time")).await.unwrap();
    };
    request.instrument(info_span!("request")).await;

    let spans = exporter.get_finished_spans().unwrap();
    let parent = |span: &SpanData| {
        let parent = spans.iter().find(|it| it.span_context.span_id() == span.parent_span_id);
        parent.unwrap().name.to_string()
    };
    let parents: Vec<_> = spans.iter().filter(|span| span.name == "policy").map(parent).collect();
    assert_eq!(parents, ["request", "in time"]);
}
