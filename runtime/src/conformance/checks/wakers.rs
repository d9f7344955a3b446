//! A woken task is polled again, whichever thread wakes it, and whenever.

use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use crate::conformance::check::{Outcome, checks, ensure};
use crate::conformance::helpers::{
    Gate, Held, Wakes, eventually, lock, on_foreign_thread, poll_once, poll_with,
};
use crate::{Runtime, RuntimeExt, TaskName};

checks! { "wakers";
    work_during_the_poll: "a future that is woken during its own poll is polled again";
    work_between_tasks: "no wakeup is lost between two tasks that wake each other in turn";
    work_on_foreign_threads [ForeignCalls]:
        "any thread can wake a waker that was kept after the poll";
    woken_all_at_once: "a task is polled at least once after the last of a thousand wakeups";
    outlive_their_future: "a waker does not keep an ended future alive, and waking it is harmless";
    of_joins_follow_the_last_poll:
        "a task that ends wakes the last waker that polled its handle, and no earlier one";
    of_joins_follow_between_tasks: "a handle that was polled in one task can be awaited in another";
    of_joins_follow_between_threads [ForeignCalls]:
        "a handle that was polled on a foreign thread can be awaited in a task";
}

/// A future that is pending for `times` polls, and wakes its own task in each of them.
fn wakes_itself(mut times: u32) -> impl Future<Output = ()> {
    poll_fn(move |cx| {
        if times == 0 {
            return Poll::Ready(());
        }
        times -= 1;
        let twin = cx.waker().clone();
        if times.is_multiple_of(2) {
            cx.waker().wake_by_ref();
        } else {
            twin.wake();
        }
        Poll::Pending
    })
}

async fn work_during_the_poll<R: Runtime>(rt: R) -> Outcome {
    rt.spawn(wakes_itself(100)).await?;
    let gate = Gate::default();
    let opens = gate.clone();
    rt.spawn_detached(TaskName::new("detached"), async move {
        wakes_itself(100).await;
        opens.open();
    });
    eventually(&rt, "a detached future that woke itself is polled again", move || gate.is_open())
        .await
}

/// Two tasks that take turns. Each waits for the other.
#[derive(Default)]
struct Turns {
    taken: AtomicUsize,
    waiting: [Mutex<Option<Waker>>; 2],
}

impl Turns {
    /// Takes every second turn and wakes the other task after each, until `turns` have been taken.
    async fn play(&self, me: usize, turns: usize) {
        poll_fn(|cx| {
            let replaced = lock(&self.waiting[me]).replace(cx.waker().clone());
            drop(replaced);
            loop {
                let taken = self.taken.load(Ordering::SeqCst);
                if taken >= turns {
                    return Poll::Ready(());
                }
                if taken % 2 != me {
                    return Poll::Pending;
                }
                self.taken.store(taken + 1, Ordering::SeqCst);
                let other = lock(&self.waiting[1 - me]).take();
                if let Some(other) = other {
                    other.wake();
                }
            }
        })
        .await;
    }
}

async fn work_between_tasks<R: Runtime>(rt: R) -> Outcome {
    let turns = Arc::new(Turns::default());
    let players = [0, 1].map(|me| {
        let turns = Arc::clone(&turns);
        rt.spawn(async move { turns.play(me, 2_000).await })
    });
    let handles = players.each_ref().map(crate::Task::abort_handle);
    let ended = || handles.iter().all(crate::AbortHandle::is_finished);
    eventually(&rt, "both of two tasks that wake each other end", ended).await?;
    for player in players {
        player.await?;
    }
    Ok(())
}

/// A future that leaves its waker in a slot. It is ready after [`finish`](Self::finish) was called.
#[derive(Clone, Default)]
struct Kept {
    waker: Arc<Mutex<Option<Waker>>>,
    ready: Arc<AtomicBool>,
    polls: Arc<AtomicUsize>,
}

impl Kept {
    fn is_kept(&self) -> bool {
        lock(&self.waker).is_some()
    }

    fn take(&self) -> Option<Waker> {
        lock(&self.waker).take()
    }

    fn finish(&self) {
        self.ready.store(true, Ordering::SeqCst);
    }
}

impl Future for Kept {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.polls.fetch_add(1, Ordering::SeqCst);
        let replaced = lock(&self.waker).replace(cx.waker().clone());
        drop(replaced);
        if self.ready.load(Ordering::SeqCst) { Poll::Ready(()) } else { Poll::Pending }
    }
}

async fn work_on_foreign_threads<R: Runtime>(rt: R) -> Outcome {
    for by_value in [true, false, true] {
        let kept = Kept::default();
        let task = rt.spawn(kept.clone());
        let seen = kept.clone();
        eventually(&rt, "the task is polled", move || seen.is_kept()).await?;
        let waker = kept.take();
        on_foreign_thread(move || {
            // A waker can be cloned and dropped on any thread.
            let waker = waker.clone();
            kept.finish();
            match waker {
                Some(waker) if by_value => waker.wake(),
                Some(waker) => waker.wake_by_ref(),
                None => {}
            }
        })?;
        let handle = task.abort_handle();
        eventually(&rt, "the task that another thread woke ends", move || handle.is_finished())
            .await?;
        task.await?;
    }
    Ok(())
}

async fn woken_all_at_once<R: Runtime>(rt: R) -> Outcome {
    let kept = Kept::default();
    let task = rt.spawn(kept.clone());
    let seen = kept.clone();
    eventually(&rt, "the task is polled", move || seen.is_kept()).await?;
    let Some(waker) = kept.take() else { return Ok(()) };
    for _ in 0..1_000 {
        waker.wake_by_ref();
    }
    kept.finish();
    waker.wake();
    let handle = task.abort_handle();
    eventually(&rt, "the task ends after its last wakeup", move || handle.is_finished()).await?;
    task.await?;
    let polls = kept.polls.load(Ordering::SeqCst);
    ensure!(polls >= 2, "the task ended after {polls} polls, expected 2 or more");
    Ok(())
}

/// A future that is ready at its first poll. It owns a value outside any async block.
struct Owner(Kept, #[allow(dead_code, reason = "only its destructor matters")] Held);

impl Future for Owner {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.finish();
        Pin::new(&mut self.0).poll(cx)
    }
}

async fn outlive_their_future<R: Runtime>(rt: R) -> Outcome {
    let ended = Kept::default();
    let (held, dropped) = Held::new();
    rt.spawn_detached(TaskName::new("detached"), Owner(ended.clone(), held));
    eventually(&rt, "an ended future is dropped although its waker exists", dropped).await?;

    let (held, dropped) = Held::new();
    let cancelled = Kept::default();
    let waits = cancelled.clone();
    let task = rt.spawn(async move {
        let _held = held;
        waits.await;
        pending::<()>().await;
    });
    let seen = cancelled.clone();
    eventually(&rt, "the task is polled", move || seen.is_kept()).await?;
    drop(task);
    eventually(&rt, "a cancelled future is dropped although its waker exists", dropped).await?;

    for waker in [ended.take(), cancelled.take()].into_iter().flatten() {
        let twin = waker.clone();
        waker.wake_by_ref();
        waker.wake();
        drop(twin);
    }
    let value = rt.spawn(async { 1 }).await?;
    ensure!(value == 1, "the next task returned {value}, expected 1");
    Ok(())
}

async fn of_joins_follow_the_last_poll<R: Runtime>(rt: R) -> Outcome {
    let gate = Gate::default();
    let task = rt.spawn({
        let gate = gate.clone();
        async move { gate.passed().await }
    });
    let mut task = pin!(task);
    let (former, last) = (Wakes::new(), Wakes::new());
    for wakes in [&former, &last] {
        ensure!(
            poll_with(task.as_mut(), wakes).is_pending(),
            "the task ended before its gate was opened"
        );
    }
    gate.open();
    let woken = Arc::clone(&last);
    eventually(&rt, "the last waker is woken", move || woken.count() > 0).await?;
    ensure!(former.count() == 0, "an earlier waker was woken too");
    ensure!(poll_with(task, &last).is_ready(), "the waker was woken, but the task is pending");
    Ok(())
}

async fn of_joins_follow_between_tasks<R: Runtime>(rt: R) -> Outcome {
    let gate = Gate::default();
    let mut task = rt.spawn({
        let gate = gate.clone();
        async move {
            gate.passed().await;
            5
        }
    });
    for _ in 0..3 {
        let hop = rt.spawn(async move {
            let polled = poll_once(&mut task).await;
            (polled.is_pending(), task)
        });
        let (was_pending, back) = hop.await?;
        ensure!(was_pending, "the task ended before its gate was opened");
        task = back;
    }
    let waiter = rt.spawn(task);
    // In most runs, the waiter is already waiting when the gate opens.
    rt.yield_now().await;
    gate.open();
    let value = waiter.await??;
    ensure!(value == 5, "the last task returned {value}, expected 5");
    Ok(())
}

async fn of_joins_follow_between_threads<R: Runtime>(rt: R) -> Outcome {
    let gate = Gate::default();
    let mut task = rt.spawn({
        let gate = gate.clone();
        async move {
            gate.passed().await;
            5
        }
    });
    for _ in 0..3 {
        ensure!(
            poll_once(&mut task).await.is_pending(),
            "the task ended before its gate was opened"
        );
        task = on_foreign_thread(move || {
            let pending = poll_with(Pin::new(&mut task), &Wakes::new()).is_pending();
            pending.then_some(task)
        })?
        .ok_or_else(|| {
            crate::conformance::check::Reason::new("the task ended before its gate was opened")
        })?;
    }
    gate.open();
    let value = rt.spawn(task).await??;
    ensure!(value == 5, "the last task returned {value}, expected 5");
    Ok(())
}
