use mtaio::monitor::{Alert, Monitor, Severity};
use mtaio_threads::{Counter, check, race};

#[test]
fn an_alert_that_fails_in_another_monitors_task_is_retried_once() {
    check(async |rt| {
        let calls = Counter::default();
        let counted = calls.clone();
        let paging = Monitor::builder(&rt).without_system().on_alert(async move |_: &Alert| {
            counted.increment();
            if counted.get() == 1 { Err("down") } else { Ok(()) }
        });
        let paging = paging.build()?;
        let other = Monitor::builder(&rt).without_system().emitter(paging.emitter()).build()?;

        other.alert(Severity::Critical, "the disk is full");
        race!(other.delivered().await, paging.shutdown().await);
        paging.delivered().await;
        assert_eq!((calls.get(), paging.stats().waiting), (2, 0));
        Ok(())
    });
}
