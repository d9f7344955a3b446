//! Without a delay a retry needs no timer, and still lets other tasks run.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mtaio::policy::{Attempt, Policy, Retry, RetryBuilder, Verdict};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{Probe, on_every_runtime};

use crate::policy::retry::ms;

on_every_runtime!(seeds = 10;
    no_delay_needs_no_timer,
    other_tasks_run_between_attempts,
);

const AT_ONCE: RetryBuilder = Retry::constant(Duration::ZERO);

async fn no_delay_needs_no_timer<R: Runtime>(rt: R) {
    let rt = Probe::new(&rt);
    let retry = AT_ONCE.max_attempts(100).any_error().build().expect("valid settings");
    let policy = Policy::builder(&rt).retry(retry.clone()).build().expect("valid settings");
    let asked = Retry::constant(ms(1)).max_attempts(100).classify(|()| Verdict::After(ms(0)));
    let asked = asked.build().expect("valid settings");
    let attempts = [
        retry
            .run(&rt, async |_: Attempt| Err::<(), _>(()))
            .await
            .expect_err("the call should fail")
            .attempts,
        policy.run(async |_| Err::<(), _>(())).await.expect_err("the call should fail").attempts(),
        asked
            .run(&rt, async |_: Attempt| Err::<(), _>(()))
            .await
            .expect_err("the call should fail")
            .attempts,
    ];
    assert_eq!((attempts, rt.counts().sleep), ([100; 3], 0));
}

async fn other_tasks_run_between_attempts<R: Runtime>(rt: R) {
    let is_set = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_set);
    let other = rt.spawn(async move { flag.store(true, Ordering::SeqCst) });
    // On one thread, the task can set the flag only if the retry yields.
    let retry = AT_ONCE.unlimited_attempts().any_error().build().expect("valid settings");
    let is_seen = async move |_: Attempt| is_set.load(Ordering::SeqCst).then_some(()).ok_or(());
    assert_eq!(retry.run(&rt, is_seen).await, Ok(()));
    other.await.expect("the task should finish");
}
