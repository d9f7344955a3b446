//! Clones, children, and large trees of tokens.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::task::Context;
use std::thread;

use allocation_counter::measure;
use mtaio::CancellationToken;
use mtaio_test::{Wakes, panicking_waker, poll_with};

const MANY: usize = 10_000;

/// The length of a chain of descendants. A recursion through all of them would overflow the stack.
const DEEP: usize = 20_000;

#[test]
fn clones_are_one_token() {
    let token = CancellationToken::new();
    let clone = token.clone();
    assert!(!token.is_cancelled() && !clone.is_cancelled());
    clone.cancel();
    assert!(token.is_cancelled() && clone.is_cancelled());
    token.cancel();
    assert!(token.is_cancelled());
    assert!(!CancellationToken::default().is_cancelled());
}

#[test]
fn a_token_is_send_sync_and_debug() {
    const fn shared<T: Send + Sync + Unpin + 'static>(_: &T) {}

    let token = CancellationToken::new();
    shared(&token);
    shared(&token.cancelled());
    shared(&token.clone().drop_guard());
    assert_eq!(format!("{token:?}"), "CancellationToken { is_cancelled: true }");
}

#[test]
fn descendants_are_cancelled_with_their_ancestor() {
    let token = CancellationToken::new();
    let children = [token.child(), token.child(), token.clone().child()];
    let grandchildren = children.each_ref().map(CancellationToken::child);
    // The tokens in between were dropped.
    let far = token.child().child().child().child();
    token.cancel();
    let all = children.iter().chain(&grandchildren).chain([&far]);
    assert!(all.into_iter().all(CancellationToken::is_cancelled));
}

#[test]
fn a_child_is_cancelled_alone() {
    let token = CancellationToken::new();
    let (child, sibling) = (token.child(), token.child());
    let grandchild = child.child();
    child.cancel();
    assert!(child.is_cancelled() && grandchild.is_cancelled());
    assert!(!token.is_cancelled() && !sibling.is_cancelled());
    token.cancel();
    assert!(sibling.is_cancelled());
}

#[test]
fn a_child_of_a_cancelled_token_is_cancelled() {
    let token = CancellationToken::new();
    token.cancel();
    let child = token.child();
    assert!(child.is_cancelled());
    assert!(child.child().is_cancelled());
}

#[test]
fn a_child_is_cancelled_through_a_dropped_ancestor() {
    let token = CancellationToken::new();
    let guard = token.clone().drop_guard();
    let grandchild = token.child().child();
    drop(token);
    assert!(!grandchild.is_cancelled(), "dropping a token should not cancel it");
    drop(guard);
    assert!(grandchild.is_cancelled());
}

#[test]
fn a_guard_cancels_when_it_is_dropped() {
    let token = CancellationToken::new();
    let guard = token.clone().drop_guard();
    assert!(!token.is_cancelled());
    drop(guard);
    assert!(token.is_cancelled());

    let token = CancellationToken::new();
    let guard = token.clone().drop_guard();
    let panicked = catch_unwind(AssertUnwindSafe(|| {
        let _guard = guard;
        panic!("on purpose");
    }));
    assert!(panicked.is_err() && token.is_cancelled());
}

#[test]
fn a_panicking_waker_strands_no_other_waiter() {
    let (token, wakes) = (CancellationToken::new(), Wakes::new());
    let child = token.child();
    let (mut rude, mut polite) = (token.cancelled(), token.cancelled());
    let (mut rude_child, mut polite_child) = (child.cancelled(), child.cancelled());
    let waker = panicking_waker();
    for rude in [&mut rude, &mut rude_child] {
        assert!(Pin::new(rude).poll(&mut Context::from_waker(&waker)).is_pending());
    }
    for polite in [&mut polite, &mut polite_child] {
        assert!(poll_with(Pin::new(polite), &wakes).is_pending());
    }
    assert!(catch_unwind(AssertUnwindSafe(|| token.cancel())).is_err());
    assert_eq!((wakes.count(), child.is_cancelled()), (2, true));
}

#[test]
fn a_disarmed_guard_returns_its_token() {
    let token = CancellationToken::new();
    let child = token.child();
    let disarmed = child.clone().drop_guard().disarm().unwrap();
    assert!(!child.is_cancelled());
    disarmed.cancel();
    assert!(child.is_cancelled());
    assert!(!token.is_cancelled());
}

#[test]
fn many_children_leave_nothing_in_their_parent() {
    let token = CancellationToken::new();
    // Some children stay while the others come and go.
    let staying: Vec<_> = (0..10).map(|_| token.child()).collect();
    let mut brief = Vec::with_capacity(100);
    let used = measure(|| {
        for n in 0..MANY {
            brief.push(token.child());
            if brief.len() == 100 {
                brief.swap_remove(n % 100);
                brief.drain(n % 60..);
            }
        }
        brief.clear();
    });
    assert!(used.count_total >= MANY as u64, "the children should allocate: {used:?}");
    assert!(used.bytes_max < 64 << 10, "{used:?}");
    assert!(used.bytes_current < 16 << 10, "{used:?}");
    assert!(!token.is_cancelled() && !staying.iter().any(CancellationToken::is_cancelled));
    token.cancel();
    assert!(staying.iter().all(CancellationToken::is_cancelled));
}

/// A loop that replaces its token by a child each time.
#[test]
fn dropped_ancestors_take_no_memory() {
    let root = CancellationToken::new();
    let mut token = root.child();
    let used = measure(|| {
        for turn in 0..MANY {
            // Siblings are dropped before or after their parent.
            let sibling = (turn % 3 > 0).then(|| token.child());
            let child = token.child();
            if turn % 3 == 1 {
                drop(sibling);
                token = child;
            } else {
                token = child;
                drop(sibling);
            }
        }
    });
    assert!(used.bytes_max < 4 << 10, "{used:?}");
    assert!(!token.is_cancelled());
    root.cancel();
    assert!(token.is_cancelled());
}

#[test]
fn a_dropped_branch_passes_a_cancellation_on() {
    let root = CancellationToken::new();
    let branch = root.child().child();
    let leaves = [branch.child(), branch.child().child(), branch.child()];
    drop(branch);
    let [first, second, third] = leaves;
    drop(first);
    let below = second.child();
    drop(second);
    assert!(!below.is_cancelled() && !third.is_cancelled());
    root.cancel();
    assert!(below.is_cancelled() && third.is_cancelled());
}

#[test]
fn many_waiters_leave_no_memory_behind() {
    let (token, wakes) = (CancellationToken::new(), Wakes::new());
    let used = measure(|| {
        let mut waiters: Vec<_> = (0..MANY).map(|_| token.cancelled()).collect();
        for waiter in &mut waiters {
            assert!(poll_with(Pin::new(waiter), &wakes).is_pending());
        }
        // The last waiter stays.
        waiters.drain(..MANY - 1).for_each(drop);
        std::mem::forget(waiters.pop());
    });
    assert!(used.bytes_current < 8 << 10, "{used:?}");
}

#[test]
fn waiters_that_come_and_go_leave_nothing_in_their_token() {
    let token = CancellationToken::new();
    let wakes = Wakes::new();
    let wait = || assert!(poll_with(pin!(token.cancelled()), &wakes).is_pending());
    wait();
    let used = measure(|| (0..10_000).for_each(|_| wait()));
    assert!(used.bytes_max < 4 << 10 && used.count_current == 0, "{used:?}");
}

#[test]
fn many_children_are_cancelled_together() {
    let token = CancellationToken::new();
    let children: Vec<_> = (0..MANY).map(|_| token.child()).collect();
    assert!(!children.iter().any(CancellationToken::is_cancelled));
    token.cancel();
    assert!(children.iter().all(CancellationToken::is_cancelled));
    let used = measure(|| drop((token, children)));
    assert!(used.bytes_current < 0, "the memory should be freed: {used:?}");
}

/// Runs `test` on a stack that a recursion through all levels would overflow.
fn on_a_small_stack(test: impl FnOnce() + Send + 'static) {
    let thread = thread::Builder::new().stack_size(128 << 10).spawn(test);
    thread.expect("the thread should start").join().expect("the task should not panic");
}

/// A chain of descendants, each the child of the one before it.
fn line() -> Vec<CancellationToken> {
    let mut line = vec![CancellationToken::new()];
    for _ in 0..DEEP {
        let last = &line[line.len() - 1];
        let child = last.child();
        line.push(child);
    }
    line
}

#[test]
fn a_chain_of_descendants_can_be_dropped_in_any_order() {
    on_a_small_stack(|| {
        line().into_iter().for_each(drop);
        line().into_iter().rev().for_each(drop);
        let mut line = line();
        let rest = line.split_off(DEEP / 2);
        drop(line);
        drop(rest);
    });
}

#[test]
fn the_last_descendant_keeps_the_chain_alive() {
    on_a_small_stack(|| {
        let used = measure(|| {
            let last = line().pop().unwrap();
            assert!(!last.is_cancelled());
            drop(last);
        });
        assert_eq!(used.count_current, 0, "{used:?}");
    });
}

#[test]
fn a_chain_of_descendants_is_cancelled_to_its_end() {
    on_a_small_stack(|| {
        let line = line();
        let (held, rest) = line.split_at(DEEP / 3);
        rest[0].cancel();
        assert!(rest.iter().all(CancellationToken::is_cancelled));
        assert!(!held.iter().any(CancellationToken::is_cancelled));
        held[0].cancel();
        assert!(held.iter().all(CancellationToken::is_cancelled));
    });
    on_a_small_stack(|| {
        // The tokens in between were dropped.
        let mut line = line();
        let last = line.pop().unwrap();
        line.truncate(1);
        line[0].cancel();
        assert!(last.is_cancelled());
    });
}
