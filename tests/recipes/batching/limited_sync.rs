//! A debouncer that syncs eight records at a time.

use tokio::time::sleep;

use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/debouncer_limit_calls.rs", sync);

/// Its argument is the length of the record.
const CRM: Service = Service("crm");

async fn sync(_id: u64, record: &str) -> anyhow::Result<()> {
    CRM.call(record.len() as u64).await
}

#[tokio::test(start_paused = true)]
async fn records_that_wait_for_their_turn_are_sent_in_their_newest_version() {
    let crm = start_sync(&Tokio::current().unwrap()).unwrap();
    CRM.start_incident(Fault::Delay(2 * SECOND));
    for record in ["x", "xx"] {
        (0..100).for_each(|id| crm.put(id, record.to_owned()).unwrap());
        sleep(3 * SECOND).await;
    }

    sleep(MINUTE).await;
    assert_eq!(CRM.succeeded(), [vec![1; 8], vec![2; 100]].concat());
}

#[tokio::test(start_paused = true)]
async fn all_records_are_synced_although_every_slot_hangs_twice() {
    CRM.inject(Fault::Hang, 1..=8);
    CRM.inject(Fault::Fail, 20..=29);
    CRM.inject(Fault::Hang, 51..=58);
    finish(main()).await.unwrap();
    assert_eq!(CRM.succeeded().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_record_is_reported_and_holds_up_no_other() {
    CRM.inject(Fault::Reject, 1..=1);
    let error = finish(main()).await.unwrap_err();
    assert!(error.to_string().starts_with("not synced"), "{error}");
    assert_eq!((CRM.called().len(), CRM.succeeded().len()), (100, 99));
}

#[tokio::test(start_paused = true)]
async fn records_that_always_hang_do_not_keep_the_slots() {
    let crm = start_sync(&Tokio::current().unwrap()).unwrap();
    CRM.poison(Fault::Hang, [3]);
    (0..10).for_each(|id| crm.put(id, "bad".to_owned()).unwrap());
    for edits in 1..=30 {
        crm.put(10, "good".to_owned()).unwrap();
        sleep(10 * SECOND).await;
        assert_eq!(CRM.succeeded().len(), edits);
    }
}

#[tokio::test(start_paused = true)]
async fn no_call_times_out_when_edits_arrive_at_twice_the_capacity() {
    let crm = start_sync(&Tokio::current().unwrap()).unwrap();
    let capacity = Capacity { concurrency: 4, latency: SECOND / 2 };
    CRM.set_capacity(capacity);
    for id in 0..480 {
        crm.put(id, "x".to_owned()).unwrap();
        sleep(capacity.interval() / 2).await;
    }

    sleep(35 * SECOND).await;
    assert_eq!((CRM.called().len(), CRM.succeeded().len()), (480, 480));
}
