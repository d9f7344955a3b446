use std::thread;

use super::*;

#[test]
fn a_replacing_invalidation_stays_unsettled() {
    let (invalidator, told) = Invalidations::channel(1).expect("valid capacity");
    invalidator.key(*b"ada");
    let (_, end) = told.mailbox.unsettled();
    invalidator.key(*b"bob");
    told.mailbox.settle(end);
    let (left, _) = told.mailbox.unsettled();
    assert!(matches!(left[..], [Arrival { invalidation: Invalidation::All, .. }]));
}

#[test]
fn a_pending_invalidation_is_visible_while_it_is_replaced() {
    let (invalidator, told) = Invalidations::channel(2).expect("valid capacity");
    invalidator.all();
    thread::scope(|scope| {
        let sender = scope.spawn(|| (0..100_000).for_each(|_| invalidator.all()));
        while !sender.is_finished() {
            assert!(told.mailbox.is_unsettled());
        }
    });
}
