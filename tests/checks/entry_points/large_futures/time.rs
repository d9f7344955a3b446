//! Timeouts, deadlines and limiters.

use std::future::pending;

use mtaio::limit::{ConcurrencyLimiter, LimiterExt, Outcome};
use mtaio::time::{self, Deadline, TimeoutGroup, Timeouts};
use mtaio_test::on_a_small_stack;
use mtaio_test::stack::{Tokio, large};

use super::{MINUTE, call};

async fn timeout(rt: Tokio) {
    time::timeout(&rt, MINUTE, large(())).await.unwrap();
}

async fn counted_timeout(rt: Tokio) {
    Timeouts::new(&rt).run_with(MINUTE, large(())).await.unwrap();
}

async fn deadline(rt: Tokio) {
    Deadline::after(&rt, MINUTE).run(&rt, large(())).await.unwrap();
}

async fn attached_deadline(rt: Tokio) {
    Deadline::after(&rt, MINUTE).attach(time::until_deadline(&rt, large(()))).await.unwrap();
}

async fn timeout_group(rt: Tokio) {
    let mut group = TimeoutGroup::new(&rt, MINUTE).unwrap();
    group.spawn(large(()));
    assert_eq!(group.join().await.len(), 1);
}

async fn cascade(rt: Tokio) {
    time::cascade(&rt, [MINUTE], |_| call::<()>()).unwrap().await.unwrap();
}

async fn cascade_fallback(rt: Tokio) {
    let steps = time::cascade(&rt, [MINUTE], |_| pending()).unwrap();
    steps.fallback(|_| call::<()>()).await.unwrap();
}

async fn limiter_run(rt: Tokio) {
    ConcurrencyLimiter::new(&rt, 1).unwrap().run(large(())).await.unwrap();
}

async fn limiter_run_judged(rt: Tokio) {
    let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
    limiter.run_judged(|()| Outcome::Success, large(())).await.unwrap();
}

async fn limiter_wrap(rt: Tokio) {
    ConcurrencyLimiter::new(&rt, 1).unwrap().wrap(large)(()).await.unwrap();
}

on_a_small_stack!(
    timeout,
    counted_timeout,
    deadline,
    attached_deadline,
    timeout_group,
    cascade,
    cascade_fallback,
    limiter_run,
    limiter_run_judged,
    limiter_wrap,
);
