//! The deadline that a shutdown gives a token.

use std::future::pending;

use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{LONG, ms, on_every_runtime};

on_every_runtime!(seeds = 20; whoever_sees_the_cancellation_sees_the_deadline);

async fn shut_down(rt: &impl Runtime, token: &CancellationToken, millis: u64) {
    let tasks = Supervisor::new(rt, token);
    tasks.shutdown(ms(millis)).await.expect("there is no task to fail");
}

#[test]
fn a_deadline_reaches_all_descendants_and_no_other_token() {
    Sim::run(0, |rt| async move {
        let parent = CancellationToken::new();
        let sibling = parent.child();
        let token = parent.child();
        let grandchild = token.child().child();
        assert_eq!(token.deadline(), None);

        shut_down(&rt, &token, 1_000).await;
        let deadlines = [&token, &grandchild, &grandchild.child()].map(CancellationToken::deadline);
        assert_eq!(deadlines, [Some(rt.now() + ms(900)); 3]);
        assert_eq!([parent.deadline(), sibling.deadline()], [None; 2]);
    });
}

#[test]
fn a_deadline_can_follow_a_cancellation_and_only_moves_forward() {
    Sim::run(0, |rt| async move {
        let token = CancellationToken::new();
        let child = token.child();
        token.cancel();
        assert_eq!(child.deadline(), None);

        shut_down(&rt, &child, 2_000).await;
        for (limit, expected) in [(3_000, [2_700, 1_800]), (1_000, [900; 2]), (5_000, [900; 2])] {
            shut_down(&rt, &token, limit).await;
            token.cancel();
            let expected = expected.map(|millis| Some(rt.now() + ms(millis)));
            assert_eq!([token.deadline(), child.deadline()], expected);
        }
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

        shut_down(&rt, &own, 100).await;
        assert!(!parent.is_cancelled() && parent.deadline().is_none());

        shut_down(&rt, &parent, 1_000).await;
        waiting.cancel_on(&rt, async {});
        let expected = [900, 900, 90].map(|millis| Some(rt.now() + ms(millis)));
        assert_eq!([waiting.child().deadline(), fired.deadline(), own.deadline()], expected);
    });
}

async fn whoever_sees_the_cancellation_sees_the_deadline<R: Runtime>(rt: R) {
    for _ in 0..20 {
        let token = CancellationToken::new();
        let watchers = [(); 4].map(|()| {
            let token = token.clone();
            rt.spawn(async move {
                let child = token.child();
                child.cancelled().await;
                child.deadline()
            })
        });

        Supervisor::new(&rt, &token).shutdown(LONG).await.expect("there is no task to fail");
        for watcher in watchers {
            let seen = watcher.await.expect("the task should finish");
            assert!(seen.is_some() && seen == token.deadline());
        }
    }
}
