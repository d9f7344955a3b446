//! Tasks run to completion, wherever they were spawned.

use std::cell::Cell;
use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};

use crate::conformance::Host;
use crate::conformance::check::{Outcome, checks, ensure};
use crate::conformance::helpers::{
    Foreign, Gate, HOUR, Held, block_on, eventually, ms, on_foreign_thread,
};
use crate::{Runtime, RuntimeExt, Task, TaskName};

checks! { "spawn";
    answers_the_value: "a task returns the value of its future, after that future has been dropped";
    detached_runs_to_the_end:
        "`spawn_detached` polls a future until it is ready, although nothing awaits it";
    detached_drops_what_is_ready:
        "`spawn_detached` drops a future when it is ready, not when the runtime ends";
    polls_nothing_by_itself:
        "`spawn_detached` returns without polling the future, because its caller may hold a lock";
    before_anything_runs(host):
        "a handle can spawn tasks and create sleeps before its runtime is driven";
    from_tasks: "tasks can spawn tasks, on several levels, and await them";
    to_any_depth:
        "a chain of thousands of tasks that spawn and await each other does not use up the stack";
    from_foreign_threads [ForeignCalls]: "a handle works on threads outside the runtime";
    from_destructors: "a destructor that runs when a future is cancelled can spawn tasks";
    thousands: "each of thousands of tasks runs exactly once";
    lets_others_run: "a task that yields in a loop lets other tasks run";
    joined_on_a_foreign_thread [ForeignCalls]: "a thread outside the runtime can await a task";
    keeps_nothing_of_what_ended:
        "nothing is left of an ended task, also if it owned a handle of its runtime";
}

/// A future that owns a value outside any async block. It is ready immediately.
struct Owner(#[allow(dead_code, reason = "only its destructor matters")] Held);

impl Future for Owner {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }
}

async fn answers_the_value<R: Runtime>(rt: R) -> Outcome {
    let value = rt.spawn(async { String::from("value") }).await?;
    ensure!(value == "value", "the task returned {value:?}, expected \"value\"");

    let (held, dropped) = Held::slow();
    rt.spawn(async move {
        let _held = held;
    })
    .await?;
    ensure!(dropped(), "the task returned before the locals of its future were dropped");

    let (held, dropped) = Held::slow();
    rt.spawn(Owner(held)).await?;
    ensure!(dropped(), "the task returned before its future was dropped");
    Ok(())
}

async fn detached_runs_to_the_end<R: Runtime>(rt: R) -> Outcome {
    let ended = Arc::new(AtomicBool::new(false));
    rt.spawn_detached(TaskName::new("detached"), {
        let (rt, ended) = (rt.clone(), Arc::clone(&ended));
        async move {
            rt.sleep(ms(2)).await;
            rt.yield_now().await;
            ended.store(true, Ordering::SeqCst);
        }
    });
    eventually(&rt, "the detached future ends", move || ended.load(Ordering::SeqCst)).await
}

async fn detached_drops_what_is_ready<R: Runtime>(rt: R) -> Outcome {
    let (held, dropped) = Held::new();
    rt.spawn_detached(TaskName::new("detached"), Owner(held));
    eventually(&rt, "the ready future is dropped", dropped).await
}

thread_local! {
    /// Whether this thread is inside `spawn`, which must not poll the future.
    static SPAWNING: Cell<bool> = const { Cell::new(false) };
}

/// Spawns a task that returns whether it was polled inside the call of `spawn`.
fn spawn_observed<R: Runtime>(rt: &R) -> Task<bool> {
    SPAWNING.set(true);
    let task = rt.spawn(async { SPAWNING.get() });
    SPAWNING.set(false);
    task
}

async fn polls_nothing_by_itself<R: Runtime>(rt: R) -> Outcome {
    for _ in 0..10 {
        let inside = rt.clone();
        let from_a_task = rt.spawn(async move { spawn_observed(&inside).await });
        ensure!(!spawn_observed(&rt).await?, "`spawn`, called outside of tasks, polled the future");
        ensure!(!from_a_task.await??, "`spawn`, called in a task, polled the future");
    }
    Ok(())
}

/// The host calls the body before it polls the body's future. On most hosts, nothing is driving the runtime at that
/// point.
fn before_anything_runs<H: Host>(host: &H) -> Outcome {
    host.run(|rt| {
        let deadline = rt.now() + ms(2);
        let sleep = rt.sleep_until(deadline);
        let task = rt.spawn({
            let rt = rt.clone();
            async move {
                sleep.await;
                rt.now()
            }
        });
        async move {
            let woke = task.await?;
            ensure!(woke >= deadline, "the sleep ended {:?} early", deadline - woke);
            Ok(())
        }
    })
}

async fn from_tasks<R: Runtime>(rt: R) -> Outcome {
    let branches = (0..10).map(|branch| {
        let rt = rt.clone();
        rt.clone().spawn(async move {
            let leaves: Vec<_> = (0..10).map(|leaf| rt.spawn(async move { leaf })).collect();
            let mut sum = 0;
            for leaf in leaves {
                sum += branch * 10 + leaf.await?;
            }
            Outcome::Ok(sum)
        })
    });
    let mut sum = 0;
    for branch in branches.collect::<Vec<_>>() {
        sum += branch.await??;
    }
    ensure!(sum == 4_950, "the sum of all leaves is {sum}, expected 4950");
    Ok(())
}

/// Spawns a chain of tasks and returns its length.
fn deeper<R: Runtime>(rt: R, left: usize) -> Task<Outcome<usize>> {
    let next = rt.clone();
    rt.spawn(async move { if left == 0 { Ok(0) } else { Ok(deeper(next, left - 1).await?? + 1) } })
}

async fn to_any_depth<R: Runtime>(rt: R) -> Outcome {
    let depth = deeper(rt, 2_000).await??;
    ensure!(depth == 2_000, "{depth} of 2000 tasks ran");
    Ok(())
}

async fn from_foreign_threads<R: Runtime>(rt: R) -> Outcome {
    for number in 0..4 {
        let handle = rt.clone();
        let (task, _, _) = on_foreign_thread(move || {
            let deadline = handle.now() + ms(2);
            let sleep = handle.sleep_until(deadline);
            let inside = handle.clone();
            let task = handle.spawn(async move {
                sleep.await;
                (number, inside.now() >= deadline)
            });
            (task, handle.entropy(), handle.wall_clock())
        })?;
        let (returned, slept) = task.await?;
        ensure!(returned == number, "the task returned {returned}, expected {number}");
        ensure!(slept, "a sleep created on a foreign thread ended early");
    }
    Ok(())
}

async fn from_destructors<R: Runtime>(rt: R) -> Outcome {
    struct Spawns<R: Runtime>(R, Gate);

    impl<R: Runtime> Drop for Spawns<R> {
        fn drop(&mut self) {
            let gate = self.1.clone();
            self.0.spawn(async move { gate.open() }).detach();
        }
    }

    let gate = Gate::default();
    let spawns = Spawns(rt.clone(), gate.clone());
    let task = rt.spawn(async move {
        let _spawns = spawns;
        pending::<()>().await;
    });
    task.abort();
    ensure!(task.await.is_err(), "an endless future returned a value");
    eventually(&rt, "the task that the destructor spawned runs", move || gate.is_open()).await
}

async fn thousands<R: Runtime>(rt: R) -> Outcome {
    let ran = Arc::new(AtomicUsize::new(0));
    let tasks = (0..3_000_usize).map(|number| {
        let (rt, ran) = (rt.clone(), Arc::clone(&ran));
        rt.clone().spawn(async move {
            rt.yield_now().await;
            ran.fetch_add(1, Ordering::SeqCst);
            number
        })
    });
    for (number, task) in tasks.collect::<Vec<_>>().into_iter().enumerate() {
        let returned = task.await?;
        ensure!(returned == number, "task {number} returned {returned}");
    }
    let ran = ran.load(Ordering::SeqCst);
    ensure!(ran == 3_000, "3000 tasks ended, but {ran} ran");
    Ok(())
}

async fn lets_others_run<R: Runtime>(rt: R) -> Outcome {
    let inside = rt.clone();
    let waiter = rt.spawn(async move {
        let seen = Arc::new(AtomicBool::new(false));
        let ran = Arc::clone(&seen);
        let other = inside.spawn(async move { ran.store(true, Ordering::SeqCst) });
        // If yielding does not let other tasks run, this loop never succeeds on a single thread.
        for _ in 0..300_000 {
            if seen.load(Ordering::SeqCst) {
                return other.await.is_ok();
            }
            inside.yield_now().await;
        }
        false
    });
    ensure!(waiter.await?, "a task yielded 300 000 times, but another task did not run");
    Ok(())
}

async fn joined_on_a_foreign_thread<R: Runtime>(rt: R) -> Outcome {
    let gate = Gate::default();
    let task = rt.spawn({
        let gate = gate.clone();
        async move {
            gate.passed().await;
            7
        }
    });
    let handle = task.abort_handle();
    let thread = Foreign::start(move || block_on(task))?;
    gate.open();
    eventually(&rt, "the task ends", move || handle.is_finished()).await?;
    let value = thread.join()??;
    ensure!(value == 7, "the thread got {value}, expected 7");
    Ok(())
}

async fn keeps_nothing_of_what_ended<R: Runtime>(rt: R) -> Outcome {
    let token = Arc::new(());
    let tasks = [false, true].map(|ends| {
        let (rt, token) = (rt.clone(), Arc::clone(&token));
        rt.clone().spawn(async move {
            let _token = token;
            rt.sleep(ms(1)).await;
            if !ends {
                rt.sleep(HOUR).await;
            }
        })
    });
    let [cancelled, ended] = tasks;
    ended.await?;
    cancelled.abort();
    ensure!(cancelled.await.is_err(), "a sleep of an hour ended");
    let left = Arc::strong_count(&token) - 1;
    ensure!(left == 0, "{left} of two ended futures were not dropped");
    Ok(())
}
