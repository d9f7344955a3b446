use std::future::pending;

use mtaio::CancellationToken;
use mtaio_threads::{check, race};

#[test]
fn cancelling_reaches_children_that_are_being_created() {
    check(async |_| {
        let root = CancellationToken::new();

        race!(
            root.child().child().cancelled().await,
            root.run_until_cancelled(pending::<()>()).await,
            root.cancel()
        );
        Ok(())
    });
}

#[test]
fn cancelling_reaches_a_token_whose_parent_is_being_dropped() {
    check(async |_| {
        let root = CancellationToken::new();
        let middle = root.child();
        let leaf = middle.child();
        let cancel = || {
            root.cancel();
            assert!(leaf.is_cancelled());
        };

        race!(drop(middle), leaf.cancelled().await, race!(cancel(), cancel()));
        Ok(())
    });
}

#[test]
fn cancel_on_reaches_a_child_whose_parent_is_being_dropped() {
    check(async |rt| {
        let token = CancellationToken::new();
        token.cancel_on(&rt, async {});
        let child = token.child();

        race!(drop(token), child.cancelled().await);
        Ok(())
    });
}

/// A task that is left would be reported as a deadlock.
#[test]
fn the_tasks_of_cancel_on_end_when_their_tokens_are_cancelled_or_dropped() {
    check(async |rt| {
        let root = CancellationToken::new();
        let child = root.child();
        let wait = |token: CancellationToken| token.cancel_on(&rt, pending::<()>());

        race!(wait(child.clone()), wait(root), child.cancel());
        Ok(())
    });
}

/// Dropping a token moves its last sibling into its place.
#[test]
fn cancelling_reaches_tokens_whose_siblings_come_and_go() {
    check(async |_| {
        let root = CancellationToken::new();
        let [first, kept, last] = [(); 3].map(|()| root.child());
        let grandchild = last.child();

        race!(drop(first), drop(last), race!(drop(root.child()), root.cancel()));
        assert!(kept.is_cancelled() && grandchild.is_cancelled());
        Ok(())
    });
}

#[test]
fn a_leaf_stays_linked_while_two_ancestors_are_dropped() {
    check(async |_| {
        let root = CancellationToken::new();
        let upper = root.child();
        let lower = upper.child();
        let leaf = lower.child();

        let (_, _, late) = race!(drop(upper), drop(lower), leaf.child());
        assert!(!late.is_cancelled());
        root.cancel();
        assert!(leaf.is_cancelled() && late.is_cancelled());
        Ok(())
    });
}
