//! A batcher that matches results to callers by key.

use std::io;
use std::sync::{Arc, Mutex};

use futures::future::join_all;
use mtaio::error::find_cause;
use mtaio::policy::{Batcher, BatcherError};
use mtaio::{GiveUp, Runtime};
use mtaio_test::{LONG, on_every_runtime};

async fn rows_reach_their_callers_in_any_order<R: Runtime>(rt: R) {
    let queries = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&queries);
    let load = async move |ids: Vec<u32>| {
        seen.lock().unwrap().push(ids);
        Ok::<_, ()>([(1, "ada"), (9, "not asked for"), (3, "eve"), (1, "a second row")])
    };
    let users = Batcher::builder_keyed(&rt, load).max_size(4).max_delay(LONG).build().unwrap();

    let found = join_all([3, 2, 1, 3].map(|id| users.call(id))).await;
    assert_eq!(found, [Ok(Some("eve")), Ok(None), Ok(Some("ada")), Ok(Some("eve"))]);
    assert_eq!(*queries.lock().unwrap(), [[3, 2, 1]]);
    assert_eq!(users.stats().inputs, 4);
}

async fn every_caller_gets_the_error_and_nothing_is_cached<R: Runtime>(rt: R) {
    let calls = super::Count::default();
    let load = async move |ids: Vec<u32>| -> Result<Vec<_>, Arc<io::Error>> {
        if calls.up() == 1 {
            Err(io::Error::other("down"))?;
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

async fn a_shared_anyhow_error_is_still_a_give_up<R: Runtime>(rt: R) {
    let load = async |_: Vec<u32>| {
        let error = anyhow::Error::from(GiveUp::new("no such table"));
        Err::<[(u32, u32); 0], Arc<dyn std::error::Error + Send + Sync>>(
            error.into_boxed_dyn_error().into(),
        )
    };
    let users = Batcher::builder_keyed(&rt, load).build().unwrap();
    let error = anyhow::Error::from(users.call(1).await.unwrap_err());
    assert!(GiveUp::is_in(error.as_ref()));
}

async fn a_panic_among_the_rows_fails_only_its_batch<R: Runtime>(rt: R) {
    let decode = |id: u32| if id == 13 { panic!("a corrupt row") } else { (id, id) };
    let load = async move |ids: Vec<u32>| Ok::<_, ()>(ids.into_iter().map(decode));
    let users = Batcher::builder_keyed(&rt, load).concurrency(1).build().unwrap();

    let message = "a corrupt row".to_owned();
    assert_eq!(users.call(13).await, Err(BatcherError::Panicked { message }));
    assert_eq!(users.call(1).await, Ok(Some(1)));
}

on_every_runtime!(
    seeds = 5;
    rows_reach_their_callers_in_any_order,
    every_caller_gets_the_error_and_nothing_is_cached,
    a_shared_anyhow_error_is_still_a_give_up,
    a_panic_among_the_rows_fails_only_its_batch,
);
