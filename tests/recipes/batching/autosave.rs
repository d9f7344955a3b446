//! A debouncer that saves documents.

use tokio::time::sleep;

use crate::support::callers::with_deadline;
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/debouncer_autosave.rs", save);

/// Its argument is the length of the text.
const DATABASE: Service = Service("database");

async fn save(_id: u64, text: String) -> anyhow::Result<()> {
    DATABASE.call(text.len() as u64).await
}

fn start() -> Debouncer<u64, String> {
    start_autosave(Tokio::current().unwrap()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_edits_is_saved_once() {
    finish(main()).await.unwrap();
    assert_eq!(DATABASE.called(), [5]);
}

#[tokio::test(start_paused = true)]
async fn a_document_is_saved_while_its_edits_never_pause() {
    let autosave = start();
    for length in 1..=20 {
        autosave.put(7, "x".repeat(length)).unwrap();
        sleep(Duration::from_millis(700)).await;
    }

    sleep(2 * SECOND).await;
    assert_eq!(DATABASE.called(), [15, 20]);
}

#[tokio::test(start_paused = true)]
async fn the_newest_text_is_saved_after_each_incident() {
    let autosave = start();
    let faults = [Fault::Fail, Fault::Hang, Fault::Throttle(MINUTE), Fault::Delay(2 * SECOND)];
    for (incident, fault) in faults.repeat(2).into_iter().enumerate() {
        let length = 2 + incident;
        DATABASE.start_incident(fault);
        autosave.put(7, "x".to_owned()).unwrap();
        sleep(3 * SECOND).await;
        autosave.put(7, "x".repeat(length)).unwrap();
        sleep(MINUTE).await;

        DATABASE.recover();
        sleep(2 * MINUTE).await;
        assert_eq!(DATABASE.succeeded().last(), Some(&(length as u64)), "after {fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_text_is_not_retried_and_the_next_one_is_saved() {
    let autosave = start();
    DATABASE.inject(Fault::Reject, 1..=1);
    for text in ["x", "xx"] {
        autosave.put(7, text.to_owned()).unwrap();
        sleep(MINUTE).await;
    }
    assert_eq!((DATABASE.called(), DATABASE.succeeded()), (vec![1, 2], vec![2]));
}

#[tokio::test(start_paused = true)]
async fn a_transient_error_at_the_exit_loses_nothing() {
    DATABASE.inject(Fault::Fail, 1..=2);
    finish(main()).await.unwrap();
    assert_eq!(DATABASE.succeeded(), [5]);
}

#[tokio::test(start_paused = true)]
async fn an_outage_at_the_exit_is_reported() {
    for fault in [Fault::Fail, Fault::Hang] {
        DATABASE.start_incident(fault);
        let error = finish(main()).await.unwrap_err();
        assert_eq!(error.to_string(), "1 documents were not saved");
    }
}

#[tokio::test(start_paused = true)]
async fn a_save_outlasts_the_deadline_of_its_edit() {
    let autosave = start();
    DATABASE.start_incident(Fault::Delay(2 * SECOND));
    with_deadline(SECOND, async { autosave.put(7, "x".to_owned()).unwrap() }).await;

    sleep(5 * SECOND).await;
    assert_eq!(DATABASE.succeeded(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_save_that_commits_after_its_timeout_overwrites_a_newer_one() {
    let autosave = start();
    DATABASE.inject(Fault::CommitAfter(30 * SECOND), 1..=1);
    for text in ["x", "xx"] {
        autosave.put(7, text.to_owned()).unwrap();
        sleep(3 * SECOND).await;
    }

    sleep(MINUTE).await;
    assert_eq!(DATABASE.succeeded(), [2, 1], "the page lists this limitation");
}

#[tokio::test(start_paused = true)]
async fn no_save_is_retried_when_documents_are_due_at_twice_the_capacity() {
    let capacity = Capacity { concurrency: 1, latency: SECOND / 5 };
    DATABASE.set_capacity(capacity);
    let autosave = start();
    for id in 0..100 {
        autosave.put(id, "x".to_owned()).unwrap();
        sleep(capacity.interval() / 2).await;
    }

    sleep(15 * SECOND).await;
    assert_eq!((DATABASE.called().len(), DATABASE.succeeded().len()), (100, 100));
}
