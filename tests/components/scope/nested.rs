//! Inner scopes close before outer ones, and a cancelled close can be repeated.

use std::assert_matches;
use std::future::pending;

use mtaio::time::timeout;
use mtaio::{ResourceScope, Runtime, RuntimeExt};
use mtaio_test::{eventually, in_virtual_time, ms, on_every_runtime};

use crate::scope::probe::Journal;

on_every_runtime!(seeds = 20; inner_scopes_close_first_whenever_they_are_cancelled);
in_virtual_time!(
    seeds = 10;
    an_inner_scope_that_hangs_only_uses_its_share_of_the_time,
    many_inner_scopes_wait_within_one_share_of_the_time,
    a_later_inner_scope_holds_back_a_later_resource,
    an_outer_scope_forgets_inner_ones_that_have_closed,
    closing_again_after_a_cancelled_close_gets_the_full_time,
);

/// A scope with one resource, which takes `millis` to close.
fn holding(rt: &impl Runtime, journal: &Journal, name: &'static str, millis: u64) -> ResourceScope {
    let scope = ResourceScope::new(rt);
    let rt = rt.clone();
    let journal = journal.clone();
    scope.defer(name, async move || {
        rt.sleep(ms(millis)).await;
        journal.note(name);
    });
    scope
}

async fn inner_scopes_close_first_whenever_they_are_cancelled<R: Runtime>(rt: R) {
    for (outside, inside) in (1..10).flat_map(|n| [(Some(ms(n)), None), (None, Some(ms(n)))]) {
        let journal = Journal::default();
        let clock = rt.clone();
        let connection = holding(&rt, &journal, "connection", 1);
        let transaction = holding(&rt, &journal, "transaction", 2);
        let cursor = holding(&rt, &journal, "cursor", 3);
        let request = rt.spawn(async move {
            let work = connection.run(async |outer| {
                let work = transaction.run_in(outer, async |middle| {
                    cursor.run_in(middle, async |_| clock.sleep(ms(2)).await).await
                });
                timeout(&clock, inside, work).await
            });
            drop(timeout(&clock, outside, work).await);
        });
        request.await.expect("the task should finish");

        eventually(&rt, "everything is closed", || journal.lines().len() == 3).await;
        assert_eq!(journal.lines(), ["cursor", "transaction", "connection"]);
    }
}

async fn an_inner_scope_that_hangs_only_uses_its_share_of_the_time<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let outer = holding(&rt, &journal, "connection", 1).close_within(ms(100)).expect("valid limit");
    drop(holding(&rt, &journal, "transaction", 500).run_in(&outer, async |_| ()));

    let errors = outer.close().await.expect_err("should time out");
    assert_matches!(errors.as_slice(), [error] if error.is_timed_out(), "{errors}");
    rt.sleep(ms(500)).await;
    assert_eq!(journal.lines(), ["connection", "transaction"]);
}

async fn many_inner_scopes_wait_within_one_share_of_the_time<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let service = holding(&rt, &journal, "pool", 1).close_within(ms(1_000)).expect("valid limit");
    for _ in 0..100 {
        drop(holding(&rt, &journal, "transaction", 50).run_in(&service, async |_| ()));
    }

    service.close().await.expect("the transactions should close concurrently");
    assert_eq!(journal.lines()[100..], ["pool"]);
}

async fn a_later_inner_scope_holds_back_a_later_resource<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let outer = ResourceScope::new(&rt);
    drop(holding(&rt, &journal, "unrelated", 50).run_in(&outer, async |_| ()));
    let notes = journal.clone();
    outer.defer("connection", async move || notes.note("connection"));
    drop(holding(&rt, &journal, "transaction", 10).run_in(&outer, async |_| ()));

    outer.close().await.expect("`close` should succeed");
    assert_eq!(journal.lines(), ["transaction", "connection", "unrelated"]);
}

async fn an_outer_scope_forgets_inner_ones_that_have_closed<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let service = ResourceScope::new(&rt);
    for _ in 0..10 {
        let request = holding(&rt, &journal, "transaction", 1);
        let request = request.run_in(&service, async |_| pending::<()>().await);
        assert!(timeout(&rt, ms(5), request).await.is_err());
        assert_eq!(service.len(), 1);
    }
    service.close_all().await.expect("`close_all` should succeed");
    assert_eq!(journal.lines().len(), 10);
}

async fn closing_again_after_a_cancelled_close_gets_the_full_time<R: Runtime>(rt: R) {
    let journal = Journal::default();
    let scope =
        holding(&rt, &journal, "connection", 20).close_within(ms(100)).expect("valid limit");
    let slow = rt.sleep(ms(20));
    scope.defer("transaction", || slow);
    assert!(timeout(&rt, ms(5), scope.close_all()).await.is_err());

    rt.sleep(ms(1_000)).await;
    scope.close_all().await.expect("the time limit should restart");
    assert_eq!(journal.lines(), ["connection"]);
}
