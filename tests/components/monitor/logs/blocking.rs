//! A blocking stage logs in its caller's span.

use std::io;

use futures::stream;
use mtaio::pipeline::{Batch, Blocking, pipeline};
use mtaio_test::log::{Output, set_subscriber};
use mtaio_test::{Host, TokioCurrentThread};
use tracing::{Instrument, info, info_span};
use tracing_subscriber::fmt::format::FmtSpan;

fn log<T>(item: T) -> io::Result<T> {
    info!("working");
    Ok(item)
}

#[test]
fn logs_have_the_span_of_their_own_request() {
    let output = Output::default();
    let writer = output.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone());
    let subscriber = subscriber.without_time().with_target(false).with_span_events(FmtSpan::CLOSE);
    let _guard = set_subscriber(subscriber.finish());

    TokioCurrentThread::run(async |rt| {
        let built = pipeline::<io::Error>()
            .then(Blocking::new(&rt, log::<u32>))
            .batch(Batch::size(1), Blocking::new(&rt, log::<Vec<u32>>))
            .build()
            .unwrap();
        for id in [1, 2] {
            let request = built.run(&rt, stream::iter([id])).into_future();
            assert!(request.instrument(info_span!("request", id)).await.error.is_none());
        }
    });

    let output = output.text();
    let lines = output.lines().filter_map(|line| line.trim().strip_prefix("INFO "));
    let expected = [1, 2].map(|id| {
        ["working", "working", "close"].map(|text| format!("request{{id={id}}}: {text}"))
    });
    assert_eq!(Vec::from_iter(lines), expected.concat());
}
