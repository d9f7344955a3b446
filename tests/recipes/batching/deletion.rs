//! Deleting documents that have unsaved edits.

use std::cell::RefCell;
use std::collections::BTreeMap;

use mtaio_test::ms;
use tokio::time::sleep;

use crate::support::callers::leave_at;
use crate::support::sweeps::assert_survives_late_commits;
use crate::support::{Fault, MINUTE, Service, finish};

recipe!("examples/recipes/debouncer_delete.rs", save, delete);

const SAVES: Service = Service("saves");
const DELETES: Service = Service("deletes");

thread_local!(static TABLE: RefCell<BTreeMap<u64, String>> = RefCell::default());

async fn save(id: u64, text: String) -> anyhow::Result<()> {
    SAVES.write(id, move || drop(TABLE.with_borrow_mut(|table| table.insert(id, text)))).await
}

async fn delete(id: u64) -> anyhow::Result<()> {
    DELETES.write(id, move || drop(TABLE.with_borrow_mut(|table| table.remove(&id)))).await
}

async fn stored_later(id: u64) -> Option<String> {
    sleep(MINUTE).await;
    TABLE.with_borrow(|table| table.get(&id).cloned())
}

#[tokio::test(start_paused = true)]
async fn a_pending_edit_is_never_saved() {
    finish(main()).await.unwrap();
    assert_eq!((stored_later(7).await, SAVES.called()), (None, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_save_that_is_slow_fails_or_hangs_does_not_restore_the_document() {
    let rt = Tokio::current().unwrap();
    let autosave = start_autosave(rt.clone()).unwrap();
    for fault in [Fault::Delay(2 * SECOND), Fault::Fail, Fault::Hang].repeat(2) {
        SAVES.start_incident(fault);
        autosave.put(7, "Hello".to_owned()).unwrap();
        sleep(3 * SECOND).await;

        finish(delete_document(&rt, &autosave, 7)).await.unwrap();
        SAVES.recover();
        assert_eq!(stored_later(7).await, None, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_delete_that_fails_or_hangs_keeps_the_last_edit() {
    let rt = Tokio::current().unwrap();
    let autosave = start_autosave(rt.clone()).unwrap();
    for (fault, text) in [(Fault::Fail, "one"), (Fault::Hang, "two")] {
        DELETES.start_incident(fault);
        autosave.put(7, text.to_owned()).unwrap();
        assert!(finish(delete_document(&rt, &autosave, 7)).await.is_err());
        assert_eq!(stored_later(7).await.as_deref(), Some(text));

        DELETES.recover();
        finish(delete_document(&rt, &autosave, 7)).await.unwrap();
        assert_eq!(stored_later(7).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_never_costs_a_document_its_last_edit() {
    let rt = Tokio::current().unwrap();
    let autosave = start_autosave(rt.clone()).unwrap();
    DELETES.start_incident(Fault::Delay(SECOND));
    for nth in 1.. {
        TABLE.with_borrow_mut(|table| table.insert(7, "old".to_owned()));
        autosave.put(7, "new".to_owned()).unwrap();
        let result = leave_at(nth, delete_document(&rt, &autosave, 7)).await;
        assert_ne!(stored_later(7).await.as_deref(), Some("old"), "at await {nth}");
        if result.is_some() {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_delete_that_times_out_does_not_undo_one_that_succeeded() {
    let rt = Tokio::current().unwrap();
    let autosave = start_autosave(rt.clone()).unwrap();
    autosave.put(7, "Hello".to_owned()).unwrap();
    DELETES.hang_once();
    let request = || delete_document(&rt, &autosave, 7);

    let (first, second) = futures::join!(request(), request());
    assert!(first.is_err() && second.is_ok());
    assert_eq!(stored_later(7).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_delete_that_commits_after_its_caller_has_left_is_not_undone() {
    let rt = Tokio::current().unwrap();
    let autosave = start_autosave(rt.clone()).unwrap();
    let edit_and_delete = async |id: u32| {
        autosave.put(id.into(), "Hello".to_owned()).unwrap();
        delete_document(&rt, &autosave, id.into()).await
    };
    let is_gone = async |id: u32| stored_later(id.into()).await.is_none();
    assert_survives_late_commits(DELETES, edit_and_delete, is_gone).await;
}

#[tokio::test(start_paused = true)]
async fn none_of_a_thousand_documents_is_restored_whenever_its_caller_leaves() {
    let rt = Tokio::current().unwrap();
    let autosave = start_autosave(rt.clone()).unwrap();
    DELETES.start_incident(Fault::CommitAfter(ms(100)));
    for id in 0..1_000 {
        autosave.put(id, "Hello".to_owned()).unwrap();
        drop(tokio::time::timeout(ms(1 + id % 250), delete_document(&rt, &autosave, id)).await);
    }

    sleep(MINUTE).await;
    assert_eq!(TABLE.take().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_save_that_commits_after_its_timeout_restores_the_document() {
    let rt = Tokio::current().unwrap();
    let autosave = start_autosave(rt.clone()).unwrap();
    SAVES.start_incident(Fault::CommitAfter(10 * SECOND));
    autosave.put(7, "Hello".to_owned()).unwrap();
    sleep(3 * SECOND).await;

    finish(delete_document(&rt, &autosave, 7)).await.unwrap();
    assert!(stored_later(7).await.is_some(), "the page lists this limitation");
}
