//! The harness finds each kind of fault. If a shim stopped working, all other tests would pass.

use std::future::pending;

use mtaio::RuntimeExt;
use mtaio::observable::Observable;
use mtaio::time::timeout;
use mtaio_threads::{NEVER, check, on_threads};

#[test]
#[should_panic = "an update was lost"]
fn threads_switch_inside_mtaio() {
    check(async |_| {
        let value = Observable::new(0);
        on_threads([(); 2], async |()| value.set(value.get() + 1));
        assert_eq!(value.get(), 2, "an update was lost");
        Ok(())
    });
}

#[test]
#[should_panic = "deadlock"]
fn a_long_timeout_does_not_hide_a_lost_wakeup() {
    check(async |rt| {
        let _ = timeout(&rt, NEVER, pending::<()>()).await;
        Ok(())
    });
}

#[test]
#[should_panic = "-- --exact harness::a_panic_that_mtaio_catches_fails_the_test"]
fn a_panic_that_mtaio_catches_fails_the_test() {
    check(async |rt| {
        let _ = rt.spawn(async { panic!("in a task") }).await;
        Ok(())
    });
}
