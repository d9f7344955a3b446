//! Which work continues after a deadline, according to "Time".

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use mtaio::time::{Deadline, Elapsed, Step, cascade, sleep};
use mtaio::{Ambient, RuntimeExt};
use mtaio_sim::Sim;

use crate::support::{MINUTE, SECOND};

#[test]
fn run_cancels_a_task_whose_handle_the_work_holds() {
    assert!(!finishes(async |rt, job| drop(rt.spawn(job).await)));
    assert!(!finishes(async |rt, job| drop(rt.spawn_isolated(job).await)));
}

#[test]
fn a_deadline_does_not_cancel_a_detached_task() {
    assert!(finishes(async |rt, job| rt.spawn(job).detach()));
    assert!(finishes(async |rt, job| rt.spawn_isolated(job).detach()));
    assert!(finishes(async |rt, job| drop(rt.spawn_isolated(job).detach_on_drop().await)));
}

#[test]
fn run_drops_a_future_that_has_no_deadline() {
    assert!(!finishes(async |_, job| Ambient::current().without_deadline().attach(job).await));
}

#[test]
fn without_deadline_lets_a_wait_finish_under_attach() {
    Sim::run(0, async |rt| {
        let wait = async { sleep(&rt, 9 * SECOND).await };
        let work = async { Ambient::current().without_deadline().attach(wait).await };
        assert!(Deadline::after(&rt, SECOND).attach(work).await.is_ok());
    });
}

#[test]
fn attach_ends_a_sleep_only_inside_an_async_block() {
    Sim::run(0, async |rt| {
        let outside = Deadline::after(&rt, SECOND).attach(sleep(&rt, 9 * SECOND));
        assert!(outside.await.is_ok());

        let inside = Deadline::after(&rt, SECOND).attach(async { sleep(&rt, 9 * SECOND).await });
        assert!(inside.await.is_err());
    });
}

#[test]
fn a_cascade_skips_its_fallback_at_an_inherited_deadline() {
    Sim::run(0, async |rt| {
        let hang = async |_: Step| pending::<io::Result<u32>>().await;
        let quote = cascade(&rt, [SECOND, 5 * SECOND], hang).unwrap();
        let quote = async { quote.fallback(async |_: Elapsed| Ok(5)).await };

        let error = Deadline::after(&rt, 2 * SECOND).attach(quote).await.unwrap_err();
        assert!(error.is_elapsed());
    });
}

type Job = BoxFuture<'static, ()>;

/// Runs `work` under a deadline of a second. Returns whether its job of nine seconds finishes.
fn finishes(work: impl AsyncFn(&Sim, Job)) -> bool {
    Sim::run(0, async |rt| {
        let is_done = Arc::new(AtomicBool::new(false));
        let job = Box::pin({
            let rt = rt.clone();
            let is_done = Arc::clone(&is_done);
            async move {
                rt.sleep(9 * SECOND).await;
                is_done.store(true, Ordering::Relaxed);
            }
        });

        let _outcome = Deadline::after(&rt, SECOND).run(&rt, work(&rt, job)).await;
        rt.sleep(MINUTE).await;
        is_done.load(Ordering::Relaxed)
    })
}
