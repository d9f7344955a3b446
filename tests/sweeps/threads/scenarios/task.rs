use std::assert_matches;
use std::future::pending;
use std::sync::Arc;

use futures_util::FutureExt;
use mtaio::{JoinError, RuntimeExt};
use mtaio_threads::{check, race};

#[test]
fn a_task_is_dropped_before_its_result_is_published() {
    check(async |rt| {
        let resource = Arc::new(());
        let owned = Arc::clone(&resource);
        let mut task = rt.spawn(async move { drop(owned) });
        let handle = task.abort_handle();

        race!(handle.abort(), {
            // Polling twice replaces the waker.
            let result = match (&mut task).now_or_never() {
                Some(result) => result,
                None => task.await,
            };
            assert_matches!(result, Ok(()) | Err(JoinError::Cancelled));
            assert_eq!(Arc::strong_count(&resource), 1);
        });
        Ok(())
    });
}

#[test]
fn an_abort_ends_a_task_that_is_starting() {
    check(async |rt| {
        drop(rt.spawn(pending::<()>()));

        let task = rt.spawn(pending::<()>());
        task.abort();
        assert_matches!(task.await, Err(JoinError::Cancelled));
        Ok(())
    });
}
