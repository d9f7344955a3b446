//! A shutdown delivers the alerts that were raised, and never hangs on a handler.

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;

use futures::FutureExt;
use mtaio::monitor::{Alert, Counter, Monitor, Severity};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{ms, on_every_runtime};
use mtaio_tokio::Tokio;

use crate::monitor::{SECOND, sim};

async fn alerts_are_handled_before_shutdown_returns<R: Runtime>(rt: R) {
    for is_started in [false, true] {
        let handled = Counter::new();
        let count = handled.clone();
        let clock = rt.clone();
        let builder = Monitor::builder(&rt).without_system().on_alert(async move |_: &Alert| {
            clock.sleep(ms(2)).await;
            count.inc();
        });
        let monitor = if is_started { builder.start() } else { builder.build() }.unwrap();

        monitor.alert(Severity::Critical, "the disk is full");
        monitor.alert(Severity::Critical, "exiting");
        rt.spawn(async move { monitor.shutdown().await }).await.unwrap();
        assert_eq!(handled.get(), 2);
    }
}

on_every_runtime!(seeds = 20; alerts_are_handled_before_shutdown_returns);

#[test]
fn a_stuck_handler_delays_shutdown_by_five_seconds() {
    sim(|rt| async move {
        let builder = Monitor::builder(&rt).without_system();
        let monitor = builder.on_alert(async |_: &Alert| pending::<()>().await).start().unwrap();
        monitor.alert(Severity::Info, "first");
        monitor.alert(Severity::Info, "second");

        let began = rt.now();
        monitor.shutdown().await;
        assert_eq!((rt.now() - began, monitor.stats().waiting), (SECOND * 5, 1));
    });
}

#[test]
fn a_handler_that_shuts_down_does_not_wait_for_itself() {
    sim(|rt| async move {
        let monitor = Arc::new(Monitor::builder(&rt).without_system().start().unwrap());
        let weak = Arc::downgrade(&monitor);
        monitor.emitter().on(async move |_: &Alert| weak.upgrade().unwrap().shutdown().await);

        let began = rt.now();
        monitor.alert(Severity::Info, "stop");
        monitor.delivered().await;
        assert_eq!((rt.now(), monitor.is_running()), (began, false));
    });
}

#[test]
fn the_shutdown_future_is_sync() {
    sim(|rt| async move {
        let monitor = Monitor::builder(&rt).without_system().start().unwrap();
        let shutdown: Pin<Box<dyn Future<Output = ()> + Send + Sync>> =
            Box::pin(monitor.shutdown());
        shutdown.await;
        assert!(!monitor.is_running());
    });
}

#[test]
fn nothing_waits_for_a_runtime_that_is_gone() {
    let tokio = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let rt = tokio.block_on(async { Tokio::current().unwrap() });
    let monitor = Monitor::builder(&rt).without_system().start().unwrap();
    drop(tokio);

    monitor.alert(Severity::Info, "too late");
    assert_eq!(monitor.shutdown().now_or_never(), Some(()));
    assert_eq!(monitor.delivered().now_or_never(), Some(()));
}
