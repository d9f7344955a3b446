//! The `tracing` spans and warnings of attempts.

use std::time::Duration;

use mtaio::CancellationToken;
use mtaio_jobs::store::StoreError;
use mtaio_jobs::{Job, MemoryStore};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use mtaio_test::log::{Entry, Recorder, set_subscriber};

use crate::support::proxy::Proxy;
use crate::support::stores::{Notes, builder};

/// Notes the job spans that are created, entered and left, and the messages of events.
pub(crate) fn spans_to(notes: &Notes) -> Recorder {
    let notes = notes.clone();
    Recorder::new(|metadata| metadata.target() == "mtaio::jobs").on_entry(
        move |entry| match entry {
            Entry::Span(span) => notes.add(span.line(span.name)),
            Entry::Enter(_) => notes.add("enter"),
            Entry::Exit(_) => notes.add("exit"),
            Entry::Event(event) => {
                if let Some(message) = event.field("message") {
                    notes.add(format!("{} {message}", event.level));
                }
            }
        },
    )
}

#[test]
fn each_attempt_has_a_span_that_contains_its_handler() {
    let notes = Notes::default();
    let _guard = set_subscriber(spans_to(&notes));
    let name = Sim::run(0, async |sim| {
        let queue = builder("tests").max_attempts(2).build(&sim, MemoryStore::new()).unwrap();
        queue.push(&0).id("a").await.unwrap();
        let run = queue.run(1, async |_: Job<u32>| {
            sim.yield_now().await;
            notes.add("handler");
            Err::<(), _>("no")
        });
        assert_eq!(run.until_empty().await.given_up, 1);
        queue.name().to_owned()
    });
    let notes = notes.all();
    let spans: Vec<_> = notes.iter().filter(|note| note.starts_with("job")).cloned().collect();
    assert_eq!(spans, [1, 2].map(|n| format!("job queue={name:?} job=\"a\" attempt={n}")));
    assert_eq!(notes.windows(2).filter(|notes| *notes == ["enter", "handler"]).count(), 2);
    let in_span = ["handler", "WARN a job failed and will be retried", "exit"];
    assert!(notes.windows(3).any(|notes| notes == in_span), "{notes:?}");
}

#[test]
fn an_unconfirmed_outcome_and_the_takeover_of_its_job_are_logged() {
    let notes = Notes::default();
    let _guard = set_subscriber(spans_to(&notes));
    let count = |text: &str| notes.all().iter().filter(|note| note.starts_with(text)).count();
    Sim::run(0, async |sim| {
        let store = Proxy::new(MemoryStore::new());
        let queue = builder("tests").build(&sim, store.clone()).unwrap();
        queue.push(&0).await.unwrap();
        let stop = CancellationToken::new();
        let run = queue.run(1, async |_: Job<u32>| {
            store.state().error = Some(|| StoreError::unavailable("down"));
            stop.cancel();
            anyhow::Ok(())
        });
        assert_eq!(run.until(&stop).drain_within(Duration::ZERO).await.unconfirmed, 1);
        assert_eq!(count("WARN workers stopped before the job store confirmed"), 1);
        assert_eq!(count("WARN a job is starting again"), 0);

        store.state().error = None;
        let run = queue.run(1, async |_: Job<u32>| anyhow::Ok(()));
        assert_eq!(run.until_empty().await.succeeded, 1);
        assert_eq!(count("WARN workers stopped before the job store confirmed"), 1);
        assert_eq!(count("WARN a job is starting again"), 1);
    });
}

#[test]
fn rejected_pushes_are_all_counted_and_rarely_logged() {
    let notes = Notes::default();
    let _guard = set_subscriber(spans_to(&notes));
    let refused = Sim::run(0, async |sim| {
        let queue = builder("tests").max_jobs(1).build(&sim, MemoryStore::new()).unwrap();
        queue.push(&0).await.unwrap();
        for _ in 0..15 {
            assert!(queue.push(&1).await.unwrap_err().is_full());
            sim.sleep(Duration::from_secs(1)).await;
        }
        queue.stats().refused
    });
    assert_eq!(refused, 15);
    assert_eq!(notes.all(), ["WARN a push was rejected because the queue or the disk is full"; 2]);
}
