//! The first reading of a real clock sets the epoch of the process, so each test runs in a new one.

use std::env;
use std::future::pending;
use std::thread;
use std::time::Duration;

use mtaio::Runtime;
use mtaio::time::timeout;
use mtaio_test::process::this_binary;
use mtaio_test::{Host, TokioCurrentThread, ms, watched};
use mtaio_tokio::Tokio;
use tokio::runtime::Builder;

const IS_CHILD: &str = "MTAIO_EPOCH";

#[test]
fn the_first_reading_has_a_past() {
    in_a_new_process(|| {
        let now = TokioCurrentThread::run(async |rt| rt.now());
        assert_eq!(now - (now - ms(5_000)), ms(5_000));
    });
}

/// On Windows, the jump may be longer than the time since the system's clock began.
#[test]
fn real_time_passes_after_a_paused_clock_has_jumped_almost_a_day() {
    in_a_new_process(|| {
        on_a_paused_clock(async |rt| {
            tokio::time::advance(Duration::from_hours(23)).await;
            let _first_reading = rt.now();
        });
        assert_real_time_passes();
    });
}

#[test]
fn real_time_passes_after_any_jump_that_follows_the_first_reading() {
    in_a_new_process(|| {
        on_a_paused_clock(async |rt| {
            let start = rt.now();
            let month = Duration::from_hours(30 * 24);
            tokio::time::advance(month).await;
            assert_eq!(rt.now() - start, month);
        });
        assert_real_time_passes();
    });
}

/// Reads no clock before `body` does.
fn on_a_paused_clock(body: impl AsyncFnOnce(Tokio)) {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("the runtime should start");
    runtime.block_on(body(Tokio::new(runtime.handle().clone()).expect("it should have timers")));
}

fn assert_real_time_passes() {
    TokioCurrentThread::run(async |rt| {
        let start = rt.now();
        assert!(timeout(&rt, ms(50), pending::<()>()).await.is_err());
        assert!(rt.now() - start >= ms(50));
    });
}

fn in_a_new_process(test: fn()) {
    if env::var_os(IS_CHILD).is_some() {
        return watched("a test of the epoch", test);
    }

    let name = thread::current().name().expect("a test's thread has its name").to_owned();
    let output = this_binary().args(["--exact", &name]).env(IS_CHILD, "1").output();
    let output = output.expect("the process should start");
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
}
