//! Methods that the tokio and smol adapters both offer beyond the trait.

use std::future::pending;
use std::thread;
use std::time::Duration;

use mtaio_runtime::{Instant, Runtime, RuntimeExt};
use mtaio_smol::Smol;
use mtaio_test::{
    Held, Host, SmolGlobal, TokioCurrentThread, TokioMultiThread, block_on, eventually, watched,
};
use mtaio_tokio::Tokio;
use smol::Executor;

#[test]
fn real_runtimes_share_one_epoch() {
    let (smol, tokio) = TokioMultiThread::run(|rt| async move { (Smol::global().now(), rt.now()) });
    let apart = (smol - tokio).max(tokio - smol);
    assert!(apart < Duration::from_secs(5), "the clocks are {apart:?} apart");
}

#[test]
fn instants_convert_to_those_of_the_runtime_and_back() {
    TokioCurrentThread::run(|rt| async move {
        let native = tokio::time::Instant::now();
        let ours = Tokio::from_native(native);
        assert_eq!(Tokio::to_native(ours), native);
        assert!(rt.now() >= ours);
        let hour = Duration::from_hours(1);
        assert_eq!(Tokio::from_native(native + hour), ours + hour);
        assert_eq!(Smol::to_native(ours), native.into_std());
        assert_eq!(Smol::from_native(native.into_std()), ours);
        assert!(Tokio::to_native(Instant::MAX) > native + hour);
        assert!(Smol::to_native(Instant::MAX) > native.into_std() + hour);
    });
}

#[test]
fn tasks_run_on_a_static_executor() {
    static EXECUTOR: Executor<'_> = Executor::new();

    watched("tasks_run_on_a_static_executor", || {
        let rt = Smol::from_static(&EXECUTOR);
        let (held, dropped) = Held::new();
        let task = rt.spawn({
            let rt = rt.clone();
            async move {
                let deadline = rt.now() + Duration::from_millis(2);
                rt.sleep_until(deadline).await;
                assert!(rt.now() >= deadline);
                rt.unblock(|| 3).await.unwrap()
            }
        });
        drop(rt.spawn(async move {
            let _held = held;
            pending::<()>().await;
        }));
        // Nothing drives the executor yet.
        assert!(!task.is_finished() && !dropped());
        let value = smol::block_on(EXECUTOR.run(task));
        assert_eq!(value.unwrap(), 3);
        assert!(dropped());
    });
}

/// `block_on` of both adapters, for `main` functions, examples and tests.
mod block_on_helper {
    use super::*;

    async fn leaves_something_behind<R: Runtime>(rt: R, held: Held) -> (R, u32) {
        let later = rt.clone();
        rt.spawn(async move {
            let _held = held;
            later.sleep(Duration::from_hours(1)).await;
        })
        .detach();
        let value = rt.spawn(async { 4 }).await.expect("the task should finish");
        (rt, value)
    }

    fn is_left_behind<R: Runtime>(rt: R, dropped: impl FnMut() -> bool) {
        // The runtime's threads drop the task that `main` left behind. They end by themselves.
        SmolGlobal::run(|clock| async move {
            eventually(&clock, "the task that `main` left behind is dropped", dropped).await;
        });
        let error = block_on(rt.spawn(async {})).expect_err("should fail without a runtime");
        assert!(error.is_runtime_gone(), "{error:?}");
    }

    #[test]
    fn of_tokio() {
        watched("block_on_helper::of_tokio", || {
            let (held, dropped) = Held::new();
            let main = mtaio_tokio::block_on(|rt| leaves_something_behind(rt, held));
            let (rt, value) = main.unwrap();
            assert_eq!(value, 4);
            is_left_behind(rt, dropped);
        });
    }

    #[test]
    fn of_smol() {
        watched("block_on_helper::of_smol", || {
            let (held, dropped) = Held::new();
            let main = mtaio_smol::block_on(|rt| leaves_something_behind(rt, held));
            let (rt, value) = main.unwrap();
            assert_eq!(value, 4);
            is_left_behind(rt, dropped);
        });
    }

    #[test]
    fn a_panic_of_main_reaches_the_caller() {
        watched("block_on_helper::a_panic_of_main_reaches_the_caller", || {
            let tokio = thread::spawn(|| {
                mtaio_tokio::block_on(|_| async { panic!("main") }).map(|(): ()| ())
            });
            let smol = thread::spawn(|| {
                mtaio_smol::block_on(|_| async { panic!("main") }).map(|(): ()| ())
            });
            for thread in [tokio, smol] {
                let panic = thread.join().unwrap_err();
                assert_eq!(panic.downcast_ref::<&str>(), Some(&"main"));
            }
        });
    }
}
