//! The deadline that a shutdown gives a token.

use std::future::pending;

use mtaio::__private::cancel_on_with_deadline;
use mtaio::{CancellationToken, ResourceScope, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{LONG, ms, on_every_runtime};

on_every_runtime!(seeds = 20; whoever_sees_the_cancellation_sees_the_deadline);

/// Cancels `token` with a deadline in `millis`, as `DrainLayer` does.
async fn shut_down(rt: &impl Runtime, token: &CancellationToken, millis: u64) {
    let deadline = rt.now() + ms(millis);
    cancel_on_with_deadline(token, rt, async move { Some(deadline) });
    token.cancelled().await;
}

/// Returns a scope with one idle task, and that task's token.
fn scope_with_token(rt: &impl Runtime) -> (ResourceScope, CancellationToken) {
    let scope = ResourceScope::new(rt);
    let mut token = None;
    scope.add_task("idle", |stop| token.insert(stop).cancelled());
    (scope, token.expect("the closure should have been called"))
}

#[test]
fn a_deadline_reaches_all_descendants_and_no_other_token() {
    Sim::run(0, |rt| async move {
        let parent = CancellationToken::new();
        let sibling = parent.child();
        let token = parent.child();
        let grandchild = token.child().child();
        assert_eq!(token.deadline(), None);

        shut_down(&rt, &token, 900).await;
        let deadlines = [&token, &grandchild, &grandchild.child()].map(CancellationToken::deadline);
        assert_eq!(deadlines, [Some(rt.now() + ms(900)); 3]);
        assert_eq!([parent.deadline(), sibling.deadline()], [None; 2]);
    });
}

#[test]
fn a_deadline_can_follow_a_cancellation_and_only_moves_forward() {
    Sim::run(0, |rt| async move {
        let (scope, token) = scope_with_token(&rt);
        let [plain, early, late] = [(); 3].map(|()| token.child());
        plain.cancel();
        assert_eq!(plain.deadline(), None);
        shut_down(&rt, &early, 100).await;
        shut_down(&rt, &late, 5_000).await;

        scope.serve_until(async {}, ms(1_000)).await;
        token.cancel();
        let expected = [900, 900, 100, 900].map(|millis| Some(rt.now() + ms(millis)));
        assert_eq!([token, plain, early, late].map(|token| token.deadline()), expected);
    });
}

#[test]
fn a_deadline_passes_through_cancel_on_which_sets_none() {
    Sim::run(0, |rt| async move {
        let parent = CancellationToken::new();
        let [waiting, fired, own] = [(); 3].map(|()| parent.child());
        waiting.cancel_on(&rt, pending());
        own.cancel_on(&rt, pending());
        fired.cancel_on(&rt, async {});
        fired.cancelled().await;
        assert_eq!(fired.deadline(), None);

        shut_down(&rt, &own, 90).await;
        assert!(!parent.is_cancelled() && parent.deadline().is_none());

        shut_down(&rt, &parent, 900).await;
        waiting.cancel_on(&rt, async {});
        let expected = [900, 900, 90].map(|millis| Some(rt.now() + ms(millis)));
        assert_eq!([waiting.child().deadline(), fired.deadline(), own.deadline()], expected);
    });
}

async fn whoever_sees_the_cancellation_sees_the_deadline<R: Runtime>(rt: R) {
    for _ in 0..20 {
        let (scope, token) = scope_with_token(&rt);
        let watchers = [(); 4].map(|()| {
            let token = token.clone();
            rt.spawn(async move {
                let child = token.child();
                child.cancelled().await;
                child.deadline()
            })
        });

        scope.serve_until(async {}, LONG).await;
        for watcher in watchers {
            let seen = watcher.await.expect("the task should finish");
            assert!(seen.is_some() && seen == token.deadline());
        }
    }
}
