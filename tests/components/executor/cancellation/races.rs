//! Races between threads, and wakers that call the token.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier, Mutex};
use std::task::Context;
use std::thread;

use mtaio::executor::Cancelled;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_test::{Rng, block_on, is_soak, on_every_runtime, waker_fn, watched};

on_every_runtime!(seeds = 300; tasks_that_cancel_add_children_and_wait_concurrently);

/// The number of runs of each race.
fn rounds() -> usize {
    if is_soak() { 200_000 } else { 500 }
}

/// Tasks that use one tree in different ways. At the end none of them waits.
async fn tasks_that_cancel_add_children_and_wait_concurrently<R: Runtime>(rt: R) {
    let root = CancellationToken::new();
    let mut tasks = Vec::new();
    for _ in 0..8 {
        let (own, token) = (rt.clone(), root.clone());
        tasks.push(rt.spawn(async move {
            let mut token = token;
            for _ in 0..own.entropy() % 5 {
                own.yield_now().await;
                token = token.child();
            }
            token.cancelled().await;
            assert!(token.child().is_cancelled());
        }));
    }
    for _ in 0..2 {
        let (own, token) = (rt.clone(), root.clone());
        tasks.push(rt.spawn(async move {
            for _ in 0..own.entropy() % 8 {
                own.yield_now().await;
                token.child().cancel();
            }
            token.cancel();
        }));
    }
    for task in tasks {
        task.await.expect("the task should finish");
    }
    assert!(root.is_cancelled());
}

#[test]
fn a_child_created_during_a_cancellation_is_cancelled() {
    watched("a_child_created_during_a_cancellation_is_cancelled", || {
        for round in 0..rounds() {
            let token = CancellationToken::new();
            let start = Barrier::new(3);
            let grow = || {
                start.wait();
                let mut children = Vec::new();
                while children.len() < 50 {
                    let child = token.child();
                    let grandchild = child.child();
                    children.extend([child, grandchild]);
                }
                children
            };
            let children = thread::scope(|scope| {
                let growing = [scope.spawn(grow), scope.spawn(grow)];
                start.wait();
                (0..round % 50).for_each(|_| std::hint::spin_loop());
                token.cancel();
                assert!(token.child().is_cancelled());
                growing.map(|thread| thread.join().unwrap())
            });
            let all = children.iter().flatten();
            assert!(all.into_iter().all(CancellationToken::is_cancelled), "round {round}");
        }
    });
}

#[test]
fn no_waiter_on_another_thread_is_missed() {
    watched("no_waiter_on_another_thread_is_missed", || {
        for round in 0..rounds() {
            let token = CancellationToken::new();
            let waiting = if round % 2 == 0 { token.clone() } else { token.child().child() };
            thread::scope(|scope| {
                scope.spawn(move || block_on(waiting.cancelled()));
                (0..round % 100).for_each(|_| std::hint::spin_loop());
                token.cancel();
            });
        }
    });
}

/// A chain of descendants whose tokens are dropped, except for the last one, while it is cancelled.
#[test]
fn a_cancellation_reaches_the_end_of_a_changing_chain() {
    watched("a_cancellation_reaches_the_end_of_a_changing_chain", || {
        for round in 0..rounds() {
            let token = CancellationToken::new();
            let start = Barrier::new(3);
            let grow = || {
                start.wait();
                let mut last = token.child();
                for turn in 0..50 {
                    let sibling = last.child();
                    last = last.child();
                    if turn % 2 == 0 {
                        drop(sibling);
                    } else {
                        last = sibling;
                    }
                }
                last
            };
            let lasts = thread::scope(|scope| {
                let growing = [scope.spawn(grow), scope.spawn(grow)];
                start.wait();
                (0..round % 100).for_each(|_| std::hint::spin_loop());
                token.cancel();
                growing.map(|thread| thread.join().unwrap())
            });
            assert!(lasts.iter().all(CancellationToken::is_cancelled), "round {round}");
        }
    });
}

/// Threads that share a tree. Each adds children to the tokens of the others, and drops tokens.
#[test]
fn a_cancellation_reaches_all_that_is_left_of_a_tree() {
    watched("a_cancellation_reaches_all_that_is_left_of_a_tree", || {
        for round in 0..rounds() / 4 {
            let root = CancellationToken::new();
            let tree = Mutex::new(vec![root.child()]);
            let change = |thread: usize| {
                let mut rng = Rng::new((round * 4 + thread) as u64);
                for _ in 0..300 {
                    let mut tokens = tree.lock().unwrap();
                    let at = rng.index(tokens.len());
                    if tokens.len() > 20 || (tokens.len() > 1 && rng.index(2) == 0) {
                        let token = tokens.swap_remove(at);
                        drop(tokens);
                        drop(token);
                    } else {
                        let parent = tokens[at].clone();
                        drop(tokens);
                        let child = parent.child();
                        drop(parent);
                        tree.lock().unwrap().push(child);
                    }
                }
            };
            thread::scope(|scope| {
                for thread in 0..4 {
                    scope.spawn(move || change(thread));
                }
            });
            let tree = tree.into_inner().unwrap();
            assert!(!tree.iter().any(CancellationToken::is_cancelled));
            root.cancel();
            assert!(tree.iter().all(CancellationToken::is_cancelled), "round {round}");
        }
    });
}

/// Children are dropped while their parent is cancelled, by either thread.
#[test]
fn children_may_be_dropped_during_a_cancellation() {
    watched("children_may_be_dropped_during_a_cancellation", || {
        for _ in 0..rounds() / 10 {
            let token = CancellationToken::new();
            let children: Vec<_> = (0..100).map(|_| token.child().child()).collect();
            let start = Barrier::new(2);
            thread::scope(|scope| {
                scope.spawn(|| {
                    start.wait();
                    token.cancel();
                });
                start.wait();
                drop(children);
            });
            assert!(token.child().is_cancelled());
        }
    });
}

/// Registers `call` to be called when `cancelled` is woken.
fn when_woken(cancelled: &mut Cancelled, call: impl Fn() + Send + Sync + 'static) {
    let waker = waker_fn(call);
    assert!(Pin::new(cancelled).poll(&mut Context::from_waker(&waker)).is_pending());
}

#[test]
fn a_waker_may_reenter_the_token() {
    watched("a_waker_may_reenter_the_token", || {
        let token = CancellationToken::new();
        let children = Arc::new(Mutex::new(Vec::new()));
        let mut cancelled = token.cancelled();
        let (own, born) = (token.clone(), Arc::clone(&children));
        when_woken(&mut cancelled, move || {
            own.cancel();
            born.lock().unwrap().extend([own.child(), own.child().child()]);
        });
        token.cancel();
        let children = children.lock().unwrap();
        assert_eq!(children.len(), 2);
        assert!(children.iter().all(CancellationToken::is_cancelled));
    });
}

#[test]
fn a_woken_waiter_sees_the_whole_tree_cancelled() {
    let token = CancellationToken::new();
    let descendants = [token.child(), token.child().child()];
    let found = Arc::new(AtomicBool::new(false));
    let mut cancelled = token.cancelled();
    let seen = Arc::clone(&found);
    when_woken(&mut cancelled, move || {
        seen.store(descendants.iter().all(CancellationToken::is_cancelled), Ordering::SeqCst);
    });
    token.cancel();
    assert!(found.load(Ordering::SeqCst));
}

#[test]
fn the_whole_tree_is_cancelled_when_any_cancel_returns() {
    watched("the_whole_tree_is_cancelled_when_any_cancel_returns", || {
        for round in 0..rounds() / 10 {
            let token = CancellationToken::new();
            let children: Vec<_> = (0..100).map(|_| token.child().child()).collect();
            let start = Barrier::new(2);
            let ask = || {
                start.wait();
                token.cancel();
                assert!(children.iter().all(CancellationToken::is_cancelled), "round {round}");
            };
            thread::scope(|scope| {
                scope.spawn(ask);
                ask();
            });
        }
    });
}
