//! A batcher that matches results to callers by key.

use std::assert_matches;
use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex};

use futures::future::{join_all, try_join_all};
use mtaio::batch::{Batcher, BatcherError};
use mtaio::error::{FlattenErr, find_cause, is_timed_out};
use mtaio::policy::Policy;
use mtaio::time::timeout;
use mtaio::{GiveUp, RetryAfter, Retryable, Runtime};
use mtaio_test::{LONG, in_virtual_time, ms, on_every_runtime};

async fn rows_reach_their_callers_in_any_order<R: Runtime>(rt: R) {
    let queries = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&queries);
    let load = async move |ids: Vec<u32>| {
        seen.lock().unwrap().push(ids);
        anyhow::Ok([(1, "ada"), (9, "not asked for"), (3, "eve"), (9, "nor again")])
    };
    let users = Batcher::builder_keyed(&rt, load).max_size(4).max_delay(LONG).build().unwrap();

    let found = try_join_all([3, 2, 1, 3].map(|id| users.call(id))).await.unwrap();
    assert_eq!(found, [Some("eve"), None, Some("ada"), Some("eve")]);
    assert_eq!(*queries.lock().unwrap(), [[3, 2, 1]]);
    assert_eq!(users.stats().inputs, 4);
}

async fn two_rows_for_one_key_fail_only_its_callers<R: Runtime>(rt: R) {
    let load = async |_: Vec<u32>| anyhow::Ok([(1, "tea"), (2, "milk"), (1, "coffee")]);
    let orders = Batcher::builder_keyed(&rt, load).max_size(4).max_delay(LONG).build().unwrap();

    let (one, two, again, three) =
        futures::join!(orders.call(1), orders.call(2), orders.call(1), orders.call(3));
    assert_eq!((two.unwrap(), three.unwrap()), (Some("milk"), None));
    for error in [one.unwrap_err(), again.unwrap_err()] {
        assert_matches!(error, BatcherError::Mismatched { inputs: 1, results: 2 });
        assert_eq!(error.to_string(), "the batch function returned 2 results for one input");
        assert!(!error.is_retryable());
    }
}

async fn a_hung_batch_cannot_keep_its_slot<R: Runtime>(rt: R) {
    let load = async |ids: Vec<u32>| {
        if ids == [13] {
            pending::<()>().await;
        }
        anyhow::Ok(ids.into_iter().map(|id| (id, id)))
    };
    let builder = || Batcher::builder_keyed(&rt, load).concurrency(1);
    assert_eq!(builder().build().unwrap_err().field(), "timeout");

    let users = builder().timeout(ms(5_000)).build().unwrap();
    timeout(&rt, ms(100), users.call(13)).await.unwrap_err();
    assert_eq!(users.call(1).await.unwrap(), Some(1));
    assert_eq!(users.stats().timed_out, 1);
}

in_virtual_time!(seeds = 5; a_hung_batch_cannot_keep_its_slot);

async fn every_caller_gets_the_error_and_nothing_is_cached<R: Runtime>(rt: R) {
    let calls = super::Count::default();
    let load = async move |ids: Vec<u32>| -> io::Result<Vec<_>> {
        if calls.up() == 1 {
            return Err(io::Error::other("down"));
        }
        Ok(ids.into_iter().map(|id| (id, calls.get())).collect())
    };
    let users = Batcher::builder_keyed(&rt, load).max_size(3).max_delay(LONG).build().unwrap();
    let round = || join_all([1, 2, 1].map(|id| users.call(id)));

    for result in round().await {
        let error = anyhow::Error::from(result.unwrap_err());
        assert_eq!(find_cause::<io::Error>(error.as_ref()).unwrap().to_string(), "down");
    }
    for call in [2, 3] {
        let found: Vec<_> = round().await.into_iter().map(Result::unwrap).collect();
        assert_eq!(found, [Some(call); 3]);
    }
}

#[derive(Debug, thiserror::Error)]
enum ShopError {
    #[error("no such table")]
    NoTable,
    #[error(transparent)]
    Mtaio(#[from] mtaio::Error),
}

async fn an_anyhow_error_keeps_its_type_and_its_meaning<R: Runtime>(rt: R) {
    let load = async |ids: Vec<u32>| -> anyhow::Result<Vec<(u32, u32)>> {
        Err(match ids[0] {
            1 => ShopError::NoTable.into(),
            2 => GiveUp::new(ShopError::NoTable).into(),
            _ => RetryAfter::new(LONG, "busy").into(),
        })
    };
    let users = Batcher::builder_keyed(&rt, load).max_size(1).build().unwrap();
    let user = async |id| anyhow::Ok(users.call(id).await?);

    for id in [1, 2] {
        let error = user(id).await.unwrap_err();
        assert_matches!(find_cause(error.as_ref()), Some(ShopError::NoTable));
        assert_eq!(GiveUp::is_in(error.as_ref()), id == 2);
    }
    let error = users.call(3).await.unwrap_err();
    assert_eq!(error.retry_after(), Some(LONG));
    assert_eq!(format!("{error:#}"), "the value could not be loaded: busy");
}

async fn a_policy_inside_and_an_enum_outside_need_no_conversion<R: Runtime>(rt: R) {
    let policy = Policy::builder(&rt).timeout(ms(1)).build().unwrap();
    let load = async move |_: Vec<u32>| {
        policy.run(async |_| pending::<anyhow::Result<Vec<(u32, u32)>>>().await).await
    };
    let users = Batcher::builder_keyed(&rt, load).max_size(1).build().unwrap();
    let user = async |id| Ok::<_, ShopError>(users.call(id).await.flatten_err()?);
    assert!(is_timed_out(&user(1).await.unwrap_err()));
}

async fn a_panic_among_the_rows_fails_only_its_batch<R: Runtime>(rt: R) {
    let decode = |id: u32| if id == 13 { panic!("a corrupt row") } else { (id, id) };
    let load = async move |ids: Vec<u32>| anyhow::Ok(ids.into_iter().map(decode));
    let users = Batcher::builder_keyed(&rt, load).concurrency(1).timeout(LONG).build().unwrap();

    let error = users.call(13).await.unwrap_err();
    assert_matches!(error, BatcherError::Panicked { message } if message == "a corrupt row");
    assert_eq!(users.call(1).await.unwrap(), Some(1));
}

on_every_runtime!(
    seeds = 5;
    rows_reach_their_callers_in_any_order,
    two_rows_for_one_key_fail_only_its_callers,
    every_caller_gets_the_error_and_nothing_is_cached,
    an_anyhow_error_keeps_its_type_and_its_meaning,
    a_policy_inside_and_an_enum_outside_need_no_conversion,
    a_panic_among_the_rows_fails_only_its_batch,
);
