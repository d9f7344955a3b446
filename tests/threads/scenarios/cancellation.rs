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
