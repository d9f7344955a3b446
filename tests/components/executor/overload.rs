//! Calls with a time limit, on an executor that gets more work than it can do.

use std::future::pending;
use std::time::Duration;

use futures::future::join_all;
use mtaio::executor::RunError;
use mtaio::time::Deadline;
use mtaio::{Retryable, Runtime, RuntimeExt, TaskExecutor};
use mtaio_test::{in_virtual_time, ms};

in_virtual_time!(
    seeds = 10;
    #[ignore = "slow"]
    calls_succeed_at_twice_the_capacity_and_all_do_afterwards,
    a_burst_that_can_finish_in_time_loses_no_call,
    the_task_does_not_inherit_the_timeout,
    other_waits_for_a_permit_ignore_the_deadline,
);

const TIMEOUT: Duration = Duration::from_secs(3);

/// How a call is run, and what limits its time.
#[derive(Clone, Copy, Debug)]
enum Call {
    Task,
    Inline,
    UnderDeadline,
}

impl Call {
    /// Takes one permit for 1 s, and returns whether it has finished.
    async fn succeeds(self, rt: impl Runtime, executor: TaskExecutor) -> bool {
        let clock = rt.clone();
        let work = async move { clock.sleep(ms(1_000)).await };
        let result = match self {
            Self::Task => executor.run(work).timeout(TIMEOUT).await,
            Self::Inline => executor.inline().run(work).timeout(TIMEOUT).await,
            Self::UnderDeadline => Deadline::after(&rt, TIMEOUT).attach(executor.run(work)).await,
        };

        let Err(error) = result else { return true };
        let RunError::Elapsed(elapsed) = &error else { panic!("{error}") };
        let has_timeout = !matches!(self, Self::UnderDeadline);
        assert_eq!((elapsed.limit(), error.is_retryable()), (TIMEOUT, has_timeout));
        false
    }

    /// Makes `count` calls, `gap` apart, and returns how many succeed.
    async fn offer(
        self,
        rt: &impl Runtime,
        executor: &TaskExecutor,
        count: usize,
        gap: Duration,
    ) -> usize {
        let mut calls = Vec::new();
        for _ in 0..count {
            calls.push(rt.spawn(self.succeeds(rt.clone(), executor.clone())));
            rt.sleep(gap).await;
        }
        join_all(calls).await.into_iter().map(|call| usize::from(call.expect("no panic"))).sum()
    }
}

async fn calls_succeed_at_twice_the_capacity_and_all_do_afterwards<R: Runtime>(rt: R) {
    for call in [Call::Task, Call::Inline, Call::UnderDeadline] {
        let executor = TaskExecutor::new(&rt).limit(10).expect("valid limit");

        // In these two minutes, 1,200 calls can finish.
        let succeeded = call.offer(&rt, &executor, 2_400, ms(50)).await;
        assert!(succeeded > 1_100, "{succeeded} calls succeeded with {call:?}");
        assert_eq!(call.offer(&rt, &executor, 100, ms(150)).await, 100, "{call:?}");
    }
}

async fn a_burst_that_can_finish_in_time_loses_no_call<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(10).expect("valid limit");
    for _ in 0..10 {
        assert_eq!(Call::Task.offer(&rt, &executor, 30, ms(5)).await, 30);
    }
}

async fn the_task_does_not_inherit_the_timeout<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(1).expect("valid limit");
    executor.spawn(rt.sleep(ms(10))).detach();
    rt.sleep(ms(1)).await;

    let deadline = executor.run(async { Deadline::current() }).timeout(TIMEOUT).await;
    assert_eq!(deadline.expect("the task should finish"), None);
}

async fn other_waits_for_a_permit_ignore_the_deadline<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(1).expect("valid limit");
    let _holder = rt.spawn(executor.run(pending::<()>()).timeout(TIMEOUT));
    rt.sleep(ms(1)).await;

    let calls = async {
        let spawned = executor.spawn(async {});
        let mapped = executor.map([1], async |item| item).values().into_future();
        let (mapped, when_ready) = futures::join!(mapped, executor.spawn_when_ready(async {}));
        assert!(mapped.is_ok() && when_ready.is_ok() && spawned.await.is_ok());
    };
    Deadline::after(&rt, ms(1)).attach(calls).await;
}
