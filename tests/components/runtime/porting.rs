//! What a library that is ported from tokio relies on.

use std::fmt::Debug;
use std::num::NonZeroU64;
use std::panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use mtaio::time::{Interval, timeout};
use mtaio::{Accept, Ambient, DynNetwork, DynRuntime, DynSleep, Network, Runtime, RuntimeExt};
use mtaio_test::{Wakes, in_virtual_time, on_every_runtime};
use mtaio_tokio::{CurrentTokio, StrictTokio};

in_virtual_time!(seeds = 5; an_isolated_task_outlives_the_deadline_of_its_spawner);
on_every_runtime!(seeds = 5; a_stored_timer_stays_ready_until_it_is_reset);

const SECOND: Duration = Duration::from_secs(1);

const _: () = {
    const fn storable<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Debug>() {}
    storable::<DynRuntime>();
    storable::<DynNetwork>();
    storable::<DynSleep>();
    storable::<Interval>();
    storable::<mtaio::Task<()>>();
    storable::<mtaio_runtime::AbortHandle>();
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
    assert_eq!(isolated.await.expect("the task should finish"), (120, None));
    assert_eq!(inheriting.await.expect("the task should finish"), (0, mark));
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

/// A browser's timer only notices an earlier deadline when it is polled.
#[test]
fn an_earlier_deadline_makes_the_waiting_task_poll_again() {
    mtaio_sim::Sim::run(0, async |rt| {
        let wakes = Wakes::new();
        let waker = Waker::from(Arc::clone(&wakes));
        let mut sleep = DynSleep::new(&rt, 2 * SECOND);
        assert_eq!((&mut sleep).now_or_never(), None);
        assert!(sleep.poll_unpin(&mut Context::from_waker(&waker)).is_pending());

        sleep.reset(rt.now() + 3 * SECOND);
        assert_eq!(wakes.count(), 0);
        sleep.reset(rt.now() + SECOND);
        assert_eq!(wakes.count(), 1);
    });
}

#[tokio::test]
async fn a_loop_over_a_completed_timer_lets_other_tasks_run() {
    let mut sleep = DynSleep::new(&StrictTokio, Duration::ZERO);
    (&mut sleep).await;

    let other = tokio::spawn(async {});
    for _ in 0..1_000 {
        (&mut sleep).await;
    }
    assert!(other.is_finished());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_strict_timer_from_inside_tokio_completes_on_another_thread() {
    let deadline = StrictTokio.now() + Duration::from_millis(2);
    let sleep = DynSleep::until(&StrictTokio, deadline);
    std::thread::spawn(|| smol::block_on(sleep)).join().unwrap();
    assert!(StrictTokio.now() >= deadline);
}

#[tokio::test]
async fn the_strict_handle_opens_sockets() {
    let network = DynNetwork::new(&StrictTokio);
    let listener = network.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let _client = network.dial("127.0.0.1", listener.local_addr().unwrap().port()).await.unwrap();
    let (_server, peer) = listener.accept().await.unwrap();
    assert!(peer.ip().is_loopback());
}

#[track_caller]
fn assert_names_the_remedy<T>(user: &str, f: impl FnOnce() -> T) {
    let panic = catch_unwind(AssertUnwindSafe(|| drop(f()))).expect_err("expected a panic");
    let message = panic.downcast_ref::<String>().expect("expected a message");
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
