//! Waiting for a cancellation, on every runtime.

use std::assert_matches;
use std::future::{pending, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use mtaio::time::timeout;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_test::{Gate, Held, Wakes, eventually, on_every_runtime, poll_once, poll_with};

on_every_runtime!(
    a_cancelled_token_is_ready_immediately,
    every_waiter_is_woken,
    waiters_of_descendants_are_woken,
    the_waker_of_the_last_poll_is_woken,
    dropped_waiters_block_no_others,
    a_future_is_not_polled_after_the_cancellation,
    a_future_that_completes_returns_its_value,
    an_already_cancelled_token_polls_nothing,
    a_cancelled_future_is_dropped,
    an_aborted_task_cancels_by_its_guard,
    no_waiter_of_a_tree_is_missed_or_woken_too_soon,
);

async fn a_cancelled_token_is_ready_immediately<R: Runtime>(_rt: R) {
    let token = CancellationToken::new();
    let mut waiting = token.cancelled();
    let mut unpolled = token.cancelled();
    assert!(poll_once(&mut waiting).await.is_pending());
    token.cancel();
    for waiter in
        [&mut waiting, &mut unpolled, &mut token.cancelled(), &mut token.child().cancelled()]
    {
        assert!(poll_once(waiter).await.is_ready());
        assert!(poll_once(waiter).await.is_ready(), "the future should stay ready");
    }
    // The future works without its token.
    let orphan = CancellationToken::new().cancelled();
    let mut orphan = pin!(orphan);
    assert!(poll_once(&mut orphan).await.is_pending());
}

async fn every_waiter_is_woken<R: Runtime>(rt: R) {
    let token = CancellationToken::new();
    let count = Arc::new(AtomicUsize::new(0));
    let waiters: Vec<_> = (0..1_000)
        .map(|_| {
            let (token, count) = (token.clone(), Arc::clone(&count));
            rt.spawn(async move {
                token.cancelled().await;
                count.fetch_add(1, Ordering::SeqCst);
            })
        })
        .collect();
    // Some of them wait by now.
    rt.yield_now().await;
    assert_eq!(count.load(Ordering::SeqCst), 0);
    token.cancel();
    for waiter in waiters {
        waiter.await.expect("the task should finish");
    }
    assert_eq!(count.load(Ordering::SeqCst), 1_000);
}

async fn waiters_of_descendants_are_woken<R: Runtime>(rt: R) {
    let token = CancellationToken::new();
    let mut descendant = token.clone();
    let mut waiters = Vec::new();
    for _ in 0..20 {
        descendant = descendant.child();
        let waiting = descendant.clone();
        waiters.push(rt.spawn(async move { waiting.cancelled().await }));
        let cancelled = token.child().cancelled();
        waiters.push(rt.spawn(cancelled));
    }
    rt.yield_now().await;
    token.cancel();
    for waiter in waiters {
        waiter.await.expect("the task should finish");
    }
}

async fn the_waker_of_the_last_poll_is_woken<R: Runtime>(rt: R) {
    let token = CancellationToken::new();
    let mut cancelled = token.cancelled();
    let (first, last) = (Wakes::new(), Wakes::new());
    assert!(poll_with(Pin::new(&mut cancelled), &first).is_pending());
    assert!(poll_with(Pin::new(&mut cancelled), &last).is_pending());
    token.cancel();
    assert_eq!((first.count(), last.count()), (0, 1));

    // The same with tasks.
    let token = CancellationToken::new();
    let mut cancelled = token.cancelled();
    assert!(poll_once(&mut cancelled).await.is_pending());
    let moved = rt.spawn(cancelled);
    rt.yield_now().await;
    token.cancel();
    moved.await.expect("the task should finish");
}

async fn dropped_waiters_block_no_others<R: Runtime>(rt: R) {
    let token = CancellationToken::new();
    let mut waiters: Vec<_> = (0..30).map(|_| (token.cancelled(), Wakes::new())).collect();
    for (waiter, wakes) in &mut waiters {
        assert!(poll_with(Pin::new(waiter), wakes).is_pending());
    }
    let (mut n, mut dropped) = (0, Vec::new());
    waiters.retain(|(_, wakes)| {
        n += 1;
        if n % 3 == 0 {
            dropped.push(Arc::clone(wakes));
        }
        n % 3 != 0
    });
    token.cancel();
    assert!(dropped.iter().all(|wakes| wakes.count() == 0), "dropped waiters should not be woken");
    // Waiters that were woken and are never polled again don't delay the others either.
    waiters.drain(..10);
    for (waiter, wakes) in &mut waiters {
        assert_eq!(wakes.count(), 1);
        assert!(poll_with(Pin::new(waiter), wakes).is_ready());
    }
    timeout(&rt, Duration::ZERO, token.cancelled())
        .await
        .expect("the call should return immediately");
}

/// Counts its polls, and is never ready.
struct Polls(Arc<AtomicUsize>);

impl Future for Polls {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<()> {
        self.0.fetch_add(1, Ordering::SeqCst);
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

async fn a_future_is_not_polled_after_the_cancellation<R: Runtime>(rt: R) {
    let token = CancellationToken::new();
    let polls = Arc::new(AtomicUsize::new(0));
    let running = token.child();
    let work = Polls(Arc::clone(&polls));
    let task = rt.spawn(async move { running.run_until_cancelled(work).await });
    // The work is always ready to be polled, so no timer would fire in a simulation.
    while polls.load(Ordering::SeqCst) <= 3 {
        rt.yield_now().await;
    }
    token.cancel();
    assert_matches!(task.await, Ok(None));

    let polls = Arc::new(AtomicUsize::new(0));
    let token = CancellationToken::new();
    let mut run = pin!(token.run_until_cancelled(Polls(Arc::clone(&polls))));
    assert!(poll_once(&mut run).await.is_pending());
    assert!(poll_once(&mut run).await.is_pending());
    token.cancel();
    assert_eq!(poll_once(&mut run).await, Poll::Ready(None));
    assert_eq!(polls.load(Ordering::SeqCst), 2);
}

async fn a_future_that_completes_returns_its_value<R: Runtime>(rt: R) {
    let token = CancellationToken::new();
    let answer = async {
        rt.sleep(Duration::from_millis(2)).await;
        42
    };
    assert_eq!(token.run_until_cancelled(answer).await, Some(42));
    assert!(!token.is_cancelled());
    // Work that cancels its own token still returns its output.
    let asking = async {
        token.cancel();
        43
    };
    assert_eq!(token.run_until_cancelled(asking).await, Some(43));

    let (token, gate) = (CancellationToken::new(), Gate::default());
    let (running, passing) = (token.clone(), gate.clone());
    let task = rt.spawn(async move { running.run_until_cancelled(passing.passed()).await });
    rt.yield_now().await;
    gate.open();
    assert_matches!(task.await, Ok(Some(())));
}

async fn an_already_cancelled_token_polls_nothing<R: Runtime>(_rt: R) {
    let token = CancellationToken::new();
    token.cancel();
    let polls = Arc::new(AtomicUsize::new(0));
    assert_eq!(token.run_until_cancelled(Polls(Arc::clone(&polls))).await, None);
    assert_eq!(polls.load(Ordering::SeqCst), 0);
    // The cancellation wins over an output that is ready at the same time.
    assert_eq!(token.run_until_cancelled(ready(1)).await, None);
}

async fn a_cancelled_future_is_dropped<R: Runtime>(rt: R) {
    let token = CancellationToken::new();
    let (held, dropped) = Held::new();
    let (running, seen) = (token.clone(), dropped.clone());
    let task = rt.spawn(async move {
        let work = async move {
            let _held = held;
            pending::<()>().await;
        };
        let answer = running.run_until_cancelled(work).await;
        (answer, seen())
    });
    rt.yield_now().await;
    assert!(!dropped());
    token.cancel();
    assert_matches!(
        task.await,
        Ok((None, true)),
        "the future should be dropped before the call returns"
    );
}

async fn an_aborted_task_cancels_by_its_guard<R: Runtime>(rt: R) {
    let token = CancellationToken::new();
    let guard = token.clone().drop_guard();
    let task = rt.spawn(async move {
        let _guard = guard;
        pending::<()>().await;
    });
    let waiting = token.child();
    let waiter = rt.spawn(async move { waiting.cancelled().await });
    rt.yield_now().await;
    assert!(!token.is_cancelled());
    task.abort();
    waiter.await.expect("the task should finish");
    assert!(task.await.is_err());
}

/// A token of a tree, and the end of the task that waits for it.
struct Node {
    token: CancellationToken,
    parent: Option<usize>,
    is_cancelled: bool,
    ended: Arc<AtomicBool>,
}

/// Grows a random tree, waits for each of its tokens, cancels some of them, and checks the waiters.
async fn no_waiter_of_a_tree_is_missed_or_woken_too_soon<R: Runtime>(rt: R) {
    let below = |n: usize| ((rt.entropy() >> 32) as usize * n) >> 32;
    let mut tree: Vec<Node> = Vec::new();
    let mut tasks = Vec::new();
    for _ in 0..60 {
        match below(10) {
            0..=5 => {
                let parent = (!tree.is_empty()).then(|| below(tree.len()));
                let token = parent.map_or_else(CancellationToken::new, |p| tree[p].token.child());
                let is_cancelled = parent.is_some_and(|parent| tree[parent].is_cancelled);
                let ended = Arc::new(AtomicBool::new(false));
                let (waiting, done) = (token.clone(), Arc::clone(&ended));
                tasks.push(rt.spawn(async move {
                    waiting.cancelled().await;
                    assert!(waiting.is_cancelled());
                    done.store(true, Ordering::SeqCst);
                }));
                tree.push(Node { token, parent, is_cancelled, ended });
            }
            6 if !tree.is_empty() => {
                let picked = below(tree.len());
                tree[picked].token.cancel();
                tree[picked].is_cancelled = true;
                // A child is always younger than its parent.
                for n in picked + 1..tree.len() {
                    tree[n].is_cancelled |= tree[n].parent.is_some_and(|p| tree[p].is_cancelled);
                }
            }
            7 => rt.sleep(Duration::from_micros(10)).await,
            _ => rt.yield_now().await,
        }
        for node in &tree {
            assert_eq!(node.token.is_cancelled(), node.is_cancelled);
            let ended = node.ended.load(Ordering::SeqCst);
            assert!(node.is_cancelled || !ended, "woken too soon");
        }
    }
    for node in tree.iter().filter(|node| node.is_cancelled) {
        let ended = Arc::clone(&node.ended);
        eventually(&rt, "its waiter ends", move || ended.load(Ordering::SeqCst)).await;
    }
    let living = tree.iter().filter(|node| !node.is_cancelled);
    assert!(living.clone().all(|node| !node.ended.load(Ordering::SeqCst)));
    living.for_each(|node| node.token.cancel());
    for task in tasks {
        task.await.expect("the task should finish");
    }
}
