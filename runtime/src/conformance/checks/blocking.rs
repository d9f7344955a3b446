//! Jobs that block their thread.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;

use crate::conformance::check::{Outcome, Reason, checks, ensure};
use crate::conformance::helpers::{Held, LONG, eventually, ms, on_foreign_thread};
use crate::{JoinError, Runtime, RuntimeExt};

checks! { "blocking";
    answers_the_value: "a job's task returns the job's value, after the closure has been dropped";
    runs_unawaited: "a job runs although nothing awaits it";
    runs_nothing_in_the_call:
        "`spawn_blocking` returns without running the job, because its caller is a task";
    holds_up_no_task [ParallelJobs]: "tasks run and sleeps end while a job blocks its thread";
    by_the_dozen: "each of many concurrent jobs runs once";
    spawns_tasks: "a job can spawn tasks on its runtime";
    from_foreign_threads [ForeignCalls]: "a thread outside the runtime can start a job";
    panic_is_told: "a job's task returns the panic of the job";
    panic_of_a_bare_job: "a panic in a job without a task ends that job and nothing else";
}

async fn answers_the_value<R: Runtime>(rt: R) -> Outcome {
    let (held, dropped) = Held::slow();
    let value = rt.unblock(move || {
        let _held = held;
        6 * 7
    });
    let value = value.await?;
    ensure!(value == 42, "the job returned {value}, expected 42");
    ensure!(dropped(), "the task returned before the closure was dropped");
    Ok(())
}

async fn runs_unawaited<R: Runtime>(rt: R) -> Outcome {
    let ran = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let [task, bare] = ran.each_ref().map(Arc::clone);
    rt.unblock(move || task.store(true, Ordering::SeqCst)).detach();
    rt.spawn_blocking(Box::new(move || bare.store(true, Ordering::SeqCst)));
    let both = move || ran.iter().all(|ran| ran.load(Ordering::SeqCst));
    eventually(&rt, "both jobs run", both).await
}

thread_local! {
    /// Whether this thread is inside `spawn_blocking`, which must not run the job.
    static SPAWNING: Cell<bool> = const { Cell::new(false) };
}

async fn runs_nothing_in_the_call<R: Runtime>(rt: R) -> Outcome {
    for _ in 0..5 {
        SPAWNING.set(true);
        let job = rt.unblock(|| SPAWNING.get());
        SPAWNING.set(false);
        ensure!(!job.await?, "the job ran in the call");
    }
    Ok(())
}

async fn holds_up_no_task<R: Runtime>(rt: R) -> Outcome {
    let (go_on, received) = mpsc::channel();
    let job = rt.unblock(move || received.recv_timeout(LONG).is_ok());
    let inside = rt.clone();
    let task = rt.spawn(async move {
        inside.sleep(ms(2)).await;
        // Sending fails only after the job has stopped waiting.
        go_on.send(()).is_ok()
    });
    let received = job.await?;
    ensure!(received, "a task did not run while a job blocked its thread");
    ensure!(task.await?, "the task ran only after the job had ended");
    Ok(())
}

async fn by_the_dozen<R: Runtime>(rt: R) -> Outcome {
    let jobs: Vec<_> = (0..64).map(|number| rt.unblock(move || number)).collect();
    for (number, job) in jobs.into_iter().enumerate() {
        let value = job.await?;
        ensure!(value == number, "job {number} returned {value}");
    }
    Ok(())
}

async fn spawns_tasks<R: Runtime>(rt: R) -> Outcome {
    let inside = rt.clone();
    let job = rt.unblock(move || {
        let start = inside.now();
        let later = inside.clone();
        inside.spawn(async move {
            later.sleep(ms(1)).await;
            later.now() - start
        })
    });
    let waited = job.await?.await?;
    ensure!(waited >= ms(1), "a task spawned by a job slept {waited:?}, expected 1 ms");
    Ok(())
}

async fn panic_is_told<R: Runtime>(rt: R) -> Outcome {
    match rt.unblock(|| -> u32 { panic!("in a job") }).await {
        Err(JoinError::Panicked(panic)) if panic.message() == "in a job" => {}
        other => {
            return Err(Reason::new(format_args!("expected the panic of the job, got {other:?}")));
        }
    }
    let value = rt.unblock(|| 1).await?;
    ensure!(value == 1, "the next job returned {value}, expected 1");
    Ok(())
}

async fn panic_of_a_bare_job<R: Runtime>(rt: R) -> Outcome {
    for _ in 0..5 {
        let (held, dropped) = Held::new();
        rt.spawn_blocking(Box::new(move || {
            let _held = held;
            panic!("on purpose");
        }));
        eventually(&rt, "the job that panicked is dropped", dropped).await?;
    }
    let value = rt.unblock(|| 1).await?;
    ensure!(value == 1, "the next job returned {value}, expected 1");
    let value = rt.spawn(async { 2 }).await?;
    ensure!(value == 2, "the next task returned {value}, expected 2");
    Ok(())
}

async fn from_foreign_threads<R: Runtime>(rt: R) -> Outcome {
    let handle = rt.clone();
    let value = on_foreign_thread(move || handle.unblock(|| 7))?.await?;
    ensure!(value == 7, "the job returned {value}, expected 7");
    Ok(())
}
