//! The warnings, metrics and problems of a batch writer. None of them contains an item.

use std::assert_matches;
use std::io::{self, ErrorKind};
use std::time::Duration;

use mtaio::batch::{BatchWriter, BatchWriterBuilder};
use mtaio::monitor::{Page, Registry};
use mtaio::time::Backoff;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::canary::{CANARY, Search};
use mtaio_test::log::set_subscriber;
use mtaio_test::{Host, TokioCurrentThread};

use super::{logged, recorder};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);

/// Returns a writer of single items, which start with what their calls do.
fn writer(
    rt: &impl Runtime,
    configure: impl FnOnce(BatchWriterBuilder<String>) -> BatchWriterBuilder<String>,
) -> BatchWriter<String> {
    let write = async |items: Vec<String>| match items[0].split(' ').next() {
        Some("invalid") => Err(io::Error::new(ErrorKind::InvalidData, "too\nlong")),
        Some("failing") => Err(io::Error::other("down")),
        Some("hung") => std::future::pending().await,
        _ => Ok(()),
    };
    let builder = BatchWriter::builder(rt, 1).name("audit").backoff(Backoff::constant(SECOND));
    configure(builder).build(write, |error| error.kind() == ErrorKind::InvalidData).unwrap()
}

fn warning(message: &str, fields: &str) -> String {
    format!("WARN [] {message} writer=\"audit\" {fields}")
}

fn rejections(total: u64) -> String {
    let message = "a batch writer rejected items because it was full or shutting down, or their \
                   `write` ended first";
    warning(message, &format!("total={total}"))
}

#[test]
fn a_healthy_writer_logs_nothing() {
    let (lines, _) = logged(async |rt: Sim| {
        let audit = writer(&rt, |builder| builder);
        audit.try_put("good".into()).unwrap();
        audit.flush(SECOND).await.unwrap();
        drop(audit);
        rt.sleep(SECOND).await;
    });
    assert_eq!(lines, [""; 0]);
}

#[test]
fn failures_are_logged_once_a_minute_and_the_last_loss_always() {
    let (lines, _) = logged(async |rt: Sim| {
        let audit = writer(&rt, |builder| builder);
        audit.try_put("failing".into()).unwrap();
        audit.try_put("good".into()).unwrap();
        rt.sleep(150 * SECOND).await;
        audit.shutdown(SECOND).await.unwrap_err();
    });
    let message = "a batch failed to write and will be retried: if an item causes this error, it \
                   blocks the writer, because `is_invalid` returned false";
    let failed = warning(message, "error=\"down\"");
    let error = "the batch writer stopped before it could write the items: down";
    let lost =
        warning("a batch writer discarded items", &format!("items=2 total=2 error={error:?}"));
    assert_eq!(lines, [&*failed, &failed, &failed, &lost]);
}

#[test]
fn discards_are_logged_once_a_minute_and_none_is_left_out() {
    let (lines, _) = logged(async |rt: Sim| {
        let audit = writer(&rt, |builder| builder);
        for pause in [7, 7, 7, 600, 1, 1, 1] {
            audit.try_put("invalid".into()).unwrap();
            rt.sleep(pause * SECOND).await;
        }
        audit.shutdown(SECOND).await.unwrap_err();
    });
    let discarded = |(items, total)| {
        let fields = format!("items={items} total={total} error=\"too\\nlong\"");
        warning("a batch writer discarded items", &fields)
    };
    assert_eq!(lines, [(1, 1), (3, 4), (1, 5), (2, 7)].map(discarded));
}

#[test]
fn a_writer_that_outlives_its_runtime_warns_once() {
    let log = recorder();
    let _guard = set_subscriber(log.clone());
    let audit = TokioCurrentThread::run(async |rt| writer(&rt, |builder| builder));
    assert!(audit.try_put("good".into()).unwrap_err().is_closed());
    drop(audit);

    let lines = super::event_lines(&log);
    assert_matches!(&*lines, [line] if line.contains("runtime has shut down"), "{lines:?}");
}

#[test]
fn a_batch_that_keeps_failing_stays_a_problem_between_its_calls() {
    Sim::run(0, async |rt| {
        let audit = writer(&rt, |builder| builder.timeout(4 * MINUTE));
        let registry = Registry::new();
        let watched = audit.clone();
        registry.watch("audit", move || watched.stats()).unwrap();
        let page = Page::new(&rt, "shop", &registry);

        audit.try_put("hung".into()).unwrap();
        rt.sleep(4 * MINUTE).await;
        for _ in 0..40 {
            rt.sleep(10 * SECOND).await;
            assert_eq!(page.problems().len(), 1);
        }

        audit.shutdown(Duration::ZERO).await.unwrap_err();
        for _ in 0..12 {
            page.problems();
            rt.sleep(10 * SECOND).await;
        }
        assert!(page.problems().is_empty());
    });
}

#[test]
fn the_task_logs_rejections_even_while_a_call_hangs() {
    let log = recorder();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let audit = writer(&rt, |builder| builder.max_pending(1).timeout(60 * MINUTE));
        audit.try_put("hung".into()).unwrap();
        rt.sleep(SECOND).await;

        audit.try_put("good".into()).unwrap_err();
        assert!(log.events().is_empty(), "a put should never log");
        rt.sleep(SECOND).await;
        for _ in 0..9 {
            audit.try_put("good".into()).unwrap_err();
        }
        rt.sleep(30 * SECOND).await;
        assert_eq!(super::event_lines(&log), [rejections(1)]);

        rt.sleep(10 * MINUTE).await;
        assert_eq!(super::event_lines(&log), [rejections(1), rejections(10)]);

        audit.try_put("good".into()).unwrap_err();
        audit.shutdown(Duration::ZERO).await.unwrap_err();
        assert!(super::event_lines(&log).contains(&rejections(11)));
    });
}

#[test]
fn a_full_writer_with_a_healthy_sink_names_its_ceiling() {
    let (lines, _) = logged(async |rt: Sim| {
        let audit = writer(&rt, |builder| builder.max_pending(1));
        audit.write("good".into(), SECOND).await.unwrap();
        audit.try_put("hung".into()).unwrap(); // Until 10 s have passed, it may only be slow.
        audit.try_put("good".into()).unwrap_err();
        rt.sleep(SECOND).await;
        audit.shutdown(Duration::ZERO).await.unwrap_err();
    });
    assert!(lines[0].contains("at most `max_size` items per call"), "{lines:?}");
    assert!(lines[0].ends_with("total=1 max_size=1 call_time=0ns"), "{lines:?}");
}

#[test]
fn dropping_the_last_clone_warns_before_the_task_runs() {
    let log = recorder();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let audit = writer(&rt, |builder| builder);
        audit.try_put("good".into()).unwrap();
        drop(audit.clone());
        assert!(log.events().is_empty());

        drop(audit);
        let message = "a batch writer was dropped with pending items: await its `shutdown` first";
        assert_eq!(super::event_lines(&log), [warning(message, "items=1")]);
        rt.sleep(SECOND).await;
    });
}

#[test]
fn metrics_and_problems_show_failures_and_losses() {
    Sim::run(0, async |rt| {
        let audit = writer(&rt, |builder| builder.max_pending(5));
        let registry = Registry::new();
        let watched = audit.clone();
        registry.watch("audit", move || watched.stats()).unwrap();
        let page = Page::new(&rt, "shop", &registry);

        for item in ["good", "good", "good"] {
            audit.try_put(item.into()).unwrap();
        }
        rt.sleep(10 * SECOND).await;
        assert!(page.problems().is_empty());

        for item in ["invalid", "failing", "good", "good", "good"] {
            audit.try_put(item.into()).unwrap();
        }
        for _ in 0..2 {
            audit.try_put("good".into()).unwrap_err();
        }
        rt.sleep(SECOND * 9 / 2).await;

        let metrics = registry.render();
        for (name, value) in [
            ("pending", 4.0),
            ("oldest_item_seconds", 4.5),
            ("written_total", 3.0),
            ("discarded_total", 1.0),
            ("rejected_total", 2.0),
            ("calls_total", 9.0),
            ("failed_total", 6.0),
        ] {
            let line = format!("mtaio_batch_writer_{name}{{name=\"audit\"}} {value}\n");
            assert!(metrics.contains(&line), "expected {line} in:\n{metrics}");
        }

        let mut problems = Vec::from_iter(page.problems().iter().map(ToString::to_string));
        problems.sort();
        let expected = ["discards items: 1", "fails to write: 6", "rejects items: 2"];
        assert_eq!(problems, expected.map(|problem| format!("audit {problem}")));
        audit.shutdown(Duration::ZERO).await.unwrap_err();
    });
}

#[test]
fn items_are_kept_secret() {
    Sim::run(0, async |rt| {
        let search = Search::start(&rt);
        let texts = search.texts().clone();
        let hook = move |_, error: &(dyn std::error::Error + 'static)| texts.error(error);
        let audit = writer(&rt, |builder| {
            search.texts().debug(&builder);
            builder.max_pending(2).on_discard(hook)
        });
        let watched = audit.clone();
        search.registry().watch("audit", move || watched.stats()).unwrap();

        audit.try_put(format!("invalid {CANARY}")).unwrap();
        audit.try_put(format!("failing {CANARY}")).unwrap();
        search.texts().error(&audit.try_put(CANARY.into()).unwrap_err());
        search.texts().debug(&audit);
        search.texts().error(&audit.flush(SECOND).await.unwrap_err());
        search.texts().error(&audit.write(CANARY.into(), SECOND).await.unwrap_err());
        search.read_metrics();
        search.texts().error(&audit.shutdown(SECOND).await.unwrap_err());

        search.finish(&[
            "BatchWriter {",
            "the queue is full",
            "1 discarded, 1 still pending",
            "the item was not sent",
            "a batch writer discarded items",
            "a batch writer rejected items",
            "will be retried",
            "mtaio_batch_writer_pending",
        ]);
    });
}
