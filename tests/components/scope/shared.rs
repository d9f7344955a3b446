//! A scope that several tasks share, and that one of them closes at any time.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use mtaio::scope::CloseFailure;
use mtaio::time::timeout;
use mtaio::{ResourceScope, Retryable, Runtime, RuntimeExt};
use mtaio_test::{ms, on_every_runtime, poll_once};

use crate::scope::probe::Journal;

on_every_runtime!(
    seeds = 50;
    a_shared_scope_is_closed_once_however_often_it_is_asked,
    a_resource_in_use_stays_in_a_shared_scope,
    a_close_that_is_dropped_is_finished_by_the_next_one,
    each_call_has_the_whole_time_limit,
);

fn shared<R: Runtime>(rt: &R, journal: &Journal) -> Arc<ResourceScope> {
    let scope = Arc::new(ResourceScope::new(rt));
    for name in ["first", "last"] {
        let (rt, journal) = (rt.clone(), journal.clone());
        scope.defer(name, async move || {
            rt.sleep(ms(1)).await;
            journal.note(name);
        });
    }
    scope
}

async fn a_shared_scope_is_closed_once_however_often_it_is_asked<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let scope = shared(&rt, &journal);
    let tasks = [(); 3].map(|()| {
        let (scope, journal) = (Arc::clone(&scope), journal.clone());
        rt.spawn(async move {
            let closed = scope.close_all().await;
            // Every caller that returns finds everything closed.
            assert_eq!(journal.lines(), ["last", "first"]);
            closed
        })
    });
    for task in tasks {
        task.await.expect("the task should not panic").expect("the scope should close cleanly");
    }
    scope.close_all().await.expect("`close_all` should succeed");
    // The scope can be used again.
    let noting = journal.clone();
    scope.defer("later", async move || noting.note("later"));
    scope.close_all().await.expect("`close_all` should succeed");
    scope.defer("wrong", async || Err("no answer"));
    let errors = scope.close_all().await.expect_err("closing should fail");
    assert_eq!(errors.to_string(), "`wrong` did not close: no answer");
    assert!(scope.close_all().await.is_ok(), "the error should be reported once");
    assert_eq!(journal.lines(), ["last", "first", "later"]);
}

async fn a_resource_in_use_stays_in_a_shared_scope<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let scope = shared(&rt, &journal);
    let noting = journal.clone();
    let used = scope.add_with("used", 7, async move |_| noting.note("used"));
    let errors = scope.close_all().await.expect_err("closing should fail");
    assert_matches!(errors.as_slice()[0].failure(), CloseFailure::InUse, "{errors}");
    assert!(errors.is_retryable() && errors.as_slice().len() == 1);
    assert_eq!((*used, scope.len()), (7, 1));
    drop(used);
    scope.close_all().await.expect("should be available");
    assert_eq!(journal.lines(), ["last", "first", "used"]);
}

async fn a_close_that_is_dropped_is_finished_by_the_next_one<R: Runtime>(rt: R) {
    for polls in 0..5 {
        let journal = Journal::default();
        let scope = shared(&rt, &journal);
        let mut closing = Box::pin(scope.close_all());
        for _ in 0..polls {
            if poll_once(&mut closing).await.is_ready() {
                break;
            }
            rt.sleep(ms(1)).await;
        }
        drop(closing);
        assert!(scope.close_all().await.is_ok());
        assert_eq!(journal.lines(), ["last", "first"]);
    }
}

async fn each_call_has_the_whole_time_limit<R: Runtime>(rt: R) {
    let limit = ms(200);
    let scope = Arc::new(ResourceScope::new(&rt).close_within(limit).expect("valid limit"));
    for _ in 0..2 {
        let begun = rt.now();
        scope.defer("hangs", std::future::pending::<()>);
        let closed = timeout(&rt, Duration::from_secs(10), scope.close_all()).await;
        let errors = closed.expect("the task should finish").expect_err("should time out");
        assert!(errors.as_slice()[0].is_timed_out() && rt.now() - begun >= limit, "{errors}");
    }
}
