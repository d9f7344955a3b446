//! The context that a task inherits from the code that spawned it.

use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::{Ambient, Instant, Runtime, RuntimeExt, Task, TaskName};
use mtaio_smol::Smol;
use mtaio_test::on_every_runtime;
use mtaio_tokio::Tokio;
use smol::Executor;
use smol::future::yield_now;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

on_every_runtime!(
    a_task_inherits_the_earlier_of_two_deadlines,
    an_attached_future_has_its_own_context,
    a_deadline_does_not_cancel_a_task,
);

const HOUR: Instant = Instant::from_nanos(3_600_000_000_000);
const DAY: Instant = Instant::from_nanos(24 * 3_600_000_000_000);

fn deadline() -> Option<Instant> {
    Ambient::current().deadline()
}

/// Runs `f` under `deadline`.
fn under<T>(deadline: Instant, f: impl FnOnce() -> T) -> T {
    Ambient::empty().with_deadline(deadline).enter(f)
}

async fn a_task_inherits_the_earlier_of_two_deadlines<R: Runtime>(rt: R) {
    let nested = |outer: Instant, inner: Instant| -> Task<Option<Instant>> {
        under(outer, || {
            let ambient = Ambient::current().with_deadline(inner);
            ambient.enter(|| rt.spawn(async { deadline() }))
        })
    };
    assert_eq!(nested(HOUR, DAY).await.expect("the task should finish"), Some(HOUR));
    assert_eq!(nested(DAY, HOUR).await.expect("the task should finish"), Some(HOUR));
}

async fn an_attached_future_has_its_own_context<R: Runtime>(rt: R) {
    let seen = Ambient::empty().with_deadline(HOUR).attach(async {
        let before = deadline();
        rt.sleep(Duration::from_millis(1)).await;
        (before, deadline(), rt.spawn(async { deadline() }).await.expect("the task should finish"))
    });
    assert_eq!(seen.await, (Some(HOUR), Some(HOUR), Some(HOUR)));
    assert_eq!(deadline(), None);
}

async fn a_deadline_does_not_cancel_a_task<R: Runtime>(rt: R) {
    let passed = rt.now();
    let task = under(passed, || {
        rt.spawn({
            let rt = rt.clone();
            async move {
                rt.sleep(Duration::from_millis(2)).await;
                8
            }
        })
    });
    assert_eq!(task.await.expect("the task should run to completion"), 8);
}

/// Sends the deadlines that it sees, in its first poll and in a later one.
async fn observe(seen: oneshot::Sender<[Option<Instant>; 2]>) {
    let first = deadline();
    yield_now().await;
    let _ = seen.send([first, deadline()]);
}

#[test]
fn a_deadline_around_tokio_s_block_on_is_not_inherited() {
    let runtime = Builder::new_current_thread().enable_time().build().unwrap();
    let rt = Tokio::new(runtime.handle().clone()).unwrap();
    let (sender, seen) = oneshot::channel();
    rt.spawn_detached(TaskName::new("detached"), observe(sender));
    let (seen, outside) = under(HOUR, || runtime.block_on(async { (seen.await, deadline()) }));
    assert_eq!(seen, Ok([None, None]));
    assert_eq!(outside, Some(HOUR), "the future in tokio's `block_on` should see the deadline");
}

#[test]
fn a_deadline_around_smol_s_block_on_is_not_inherited() {
    let executor = Arc::new(Executor::new());
    let (sender, seen) = oneshot::channel();
    Smol::new(&executor).spawn_detached(TaskName::new("detached"), observe(sender));
    let seen = under(HOUR, || smol::block_on(executor.run(seen)));
    assert_eq!(seen, Ok([None, None]));
}

#[test]
fn the_main_of_block_on_inherits_nothing() {
    under(HOUR, || {
        let seen = |first| async move { (first, deadline()) };
        assert_eq!(mtaio_tokio::block_on(|_| seen(deadline())).unwrap(), (None, None));
        assert_eq!(mtaio_smol::block_on(|_| seen(deadline())).unwrap(), (None, None));
        assert_eq!(mtaio_sim::Sim::run(0, |_| seen(deadline())), (None, None));
    });
}
