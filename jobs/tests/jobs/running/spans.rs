//! The `tracing` spans and warnings of attempts.

use std::fmt::Debug;
use std::time::Duration;

use mtaio::CancellationToken;
use mtaio_jobs::store::StoreError;
use mtaio_jobs::{Job, MemoryStore};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use crate::subscriber::set_subscriber;
use crate::support::proxy::Proxy;
use crate::support::stores::{Notes, builder};

/// Records the job spans that are created, entered and left, and the messages of events.
pub(crate) struct Spans(pub(crate) Notes);

impl Subscriber for Spans {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "mtaio::jobs"
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut text = span.metadata().name().to_owned();
        span.record(&mut |field: &Field, value: &dyn Debug| text += &format!(" {field}={value:?}"));
        self.0.add(text);
        Id::from_u64(1)
    }

    fn enter(&self, _: &Id) {
        self.0.add("enter");
    }

    fn exit(&self, _: &Id) {
        self.0.add("exit");
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" {
                self.0.add(format!("{} {value:?}", event.metadata().level()));
            }
        });
    }
}

#[test]
fn each_attempt_has_a_span_that_contains_its_handler() {
    let notes = Notes::default();
    let _guard = set_subscriber(Spans(notes.clone()));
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
    let _guard = set_subscriber(Spans(notes.clone()));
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
    let _guard = set_subscriber(Spans(notes.clone()));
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
