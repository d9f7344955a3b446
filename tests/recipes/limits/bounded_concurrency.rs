//! A function that runs on 100 items, eight at a time.

use mtaio::error::is_timed_out;
use mtaio_tokio::StrictTokio;
use tokio::time::{Instant, sleep};

use crate::support::sweeps::{assert_survives_bad_items, assert_survives_callers};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("docs/components/queues.md#bounded-concurrency", fetch_size);

const STORE: Service = Service("store");

async fn fetch_size(id: u32) -> anyhow::Result<u32> {
    STORE.call(id.into()).await?;
    _fetch_size(id).await
}

#[tokio::test(start_paused = true)]
async fn the_programs_results_are_in_order_although_the_first_is_slow() {
    STORE.inject(Fault::Delay(5 * SECOND), 1..=1);
    finish(main()).await.unwrap();
    assert_eq!(STORE.succeeded(), [2, 3, 1]);
}

#[tokio::test(start_paused = true)]
async fn an_error_or_a_hang_ends_the_run_and_frees_all_permits() {
    let executor = TaskExecutor::new(&StrictTokio).limit(8).unwrap();
    STORE.start_incident(Fault::Delay(2 * SECOND));
    for (fault, is_timeout) in [(Fault::Hang, true), (Fault::Fail, false), (Fault::Hang, true)] {
        let before = STORE.called().len();
        STORE.inject(fault, before + 10..=before + 10);
        let error = finish(sizes(StrictTokio, &executor, ids())).await.unwrap_err();
        assert_eq!(is_timed_out(error.as_ref()), is_timeout, "{error:#}");
        assert!(STORE.called().len() < before + 100, "the rest should be cancelled");

        expect_eight_at_a_time(&executor).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_cancels_its_calls() {
    let executor = TaskExecutor::new(&StrictTokio).limit(8).unwrap();
    STORE.start_incident(Fault::Delay(2 * SECOND));
    assert!(tokio::time::timeout(SECOND, sizes(StrictTokio, &executor, ids())).await.is_err());
    sleep(MINUTE).await;
    assert_eq!((STORE.called().len(), STORE.succeeded().len()), (8, 0));

    expect_eight_at_a_time(&executor).await;
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let executor = TaskExecutor::new(&StrictTokio).limit(8).unwrap();
    assert_survives_callers(STORE, SECOND, async |id| {
        sizes(StrictTokio, &executor, vec![id; 10]).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn items_that_always_fail_harm_no_others() {
    let executor = TaskExecutor::new(&StrictTokio).limit(8).unwrap();
    assert_survives_bad_items(STORE, async |id| sizes(StrictTokio, &executor, vec![id; 10]).await)
        .await;
}

/// Each call must take 2 s.
async fn expect_eight_at_a_time(executor: &TaskExecutor) {
    let start = Instant::now();
    let sizes = finish(sizes(StrictTokio, executor, ids())).await.unwrap();
    assert!(sizes.into_iter().eq(ids().into_iter().map(|id| id * 100)));
    assert_eq!(start.elapsed().as_secs(), 2 * 100_u64.div_ceil(8));
}

fn ids() -> Vec<u32> {
    (1..=100).collect()
}
