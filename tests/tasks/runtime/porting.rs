//! What a library that is ported from tokio relies on.

use std::fmt::Debug;
use std::num::NonZeroU64;
use std::panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe, catch_unwind};
use std::time::Duration;

use futures_util::FutureExt;
use mtaio::time::{Interval, timeout};
use mtaio::{Ambient, DynRuntime, DynSleep, Runtime, RuntimeExt};
use mtaio_tokio::{CurrentTokio, StrictTokio};

use crate::common::{in_virtual_time, on_every_runtime};

in_virtual_time!(seeds = 5; an_isolated_task_outlives_the_deadline_of_its_spawner);
on_every_runtime!(seeds = 5; a_stored_timer_stays_ready_until_it_is_reset);

const SECOND: Duration = Duration::from_secs(1);

const _: () = {
    const fn storable<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Debug>() {}
    storable::<DynRuntime>();
    storable::<mtaio::DynNetwork>();
    storable::<DynSleep>();
    storable::<Interval>();
};

async fn an_isolated_task_outlives_the_deadline_of_its_spawner<R: Runtime>(rt: R) {
    let heartbeat = async |rt: R| {
        let mut pings = 0;
        for _ in 0..120 {
            rt.sleep(30 * SECOND).await;
            pings += u32::from(timeout(&rt, 5 * SECOND, rt.sleep(SECOND)).await.is_ok());
        }
        (pings, Ambient::current().mark())
    };

    let mark = NonZeroU64::new(7);
    let request = Ambient::empty().with_deadline(rt.now() + SECOND).with_mark(mark);
    let isolated = request.enter(|| rt.spawn_isolated(heartbeat(rt.clone())));
    let inheriting = request.enter(|| rt.spawn(heartbeat(rt.clone())));
    assert_eq!(isolated.await.unwrap(), (120, None));
    assert_eq!(inheriting.await.unwrap(), (0, mark));
}

async fn a_stored_timer_stays_ready_until_it_is_reset<R: Runtime>(rt: R) {
    let mut sleep = DynSleep::new(&rt, Duration::MAX);
    for _ in 0..2 {
        assert_eq!((&mut sleep).now_or_never(), None);

        let deadline = rt.now() + Duration::from_millis(2);
        sleep.reset(deadline);
        (&mut sleep).await;
        assert!(rt.now() >= deadline);
        assert_eq!(sleep.deadline(), deadline);
        assert_eq!((&mut sleep).now_or_never(), Some(()));

        sleep.reset(deadline + 3_600 * SECOND);
    }
}

#[track_caller]
fn assert_names_the_remedy<T>(user: &str, f: impl FnOnce() -> T) {
    let panic = catch_unwind(AssertUnwindSafe(|| drop(f()))).expect_err("expected a panic");
    let message = panic.downcast_ref::<String>().unwrap();
    assert!(message.starts_with(user) && message.contains("pass your runtime"), "{message}");
}

#[test]
fn only_the_strict_handle_panics_outside_tokio() {
    assert_names_the_remedy("a timer", || StrictTokio.sleep(SECOND).now_or_never());
    assert_names_the_remedy("a task", || StrictTokio.spawn(async {}));
    assert_names_the_remedy("a blocking function", || StrictTokio.unblock(|| ()));
    assert_eq!(CurrentTokio.sleep(SECOND).now_or_never(), None);
}

#[test]
fn the_strict_handle_panics_in_a_runtime_without_timers() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let _inside = runtime.enter();
    assert_names_the_remedy("a timer", || StrictTokio.sleep(SECOND).now_or_never());
}

#[test]
fn a_destructor_that_spawns_during_the_panic_does_not_abort() {
    struct Connection;

    impl Drop for Connection {
        fn drop(&mut self) {
            StrictTokio.spawn(async {}).detach();
        }
    }

    assert_names_the_remedy("a timer", || {
        let _connection = Connection;
        StrictTokio.sleep(SECOND).now_or_never()
    });
}
