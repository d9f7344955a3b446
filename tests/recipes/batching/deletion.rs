//! Deleting documents that have unsaved edits.

use std::cell::RefCell;
use std::collections::BTreeMap;

use tokio::time::sleep;

use crate::support::callers::leave_at;
use crate::support::{Fault, MINUTE, Service, finish};

recipe!("docs/components/debouncing.md#deleting-a-record", save, delete);

const SAVES: Service = Service("saves");
const DELETES: Service = Service("deletes");

thread_local!(static TABLE: RefCell<BTreeMap<u64, String>> = RefCell::default());

async fn save(id: u64, text: String) -> anyhow::Result<()> {
    SAVES.call(id).await?;
    TABLE.with_borrow_mut(|table| table.insert(id, text));
    Ok(())
}

async fn delete(id: u64) -> anyhow::Result<()> {
    DELETES.call(id).await?;
    TABLE.with_borrow_mut(|table| table.remove(&id));
    Ok(())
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
