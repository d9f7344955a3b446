//! A report that takes longer than its callers wait.

use mtaio::error::is_timed_out;
use mtaio_tokio::StrictTokio;

use crate::support::sweeps::{assert_survives_bad_items, assert_survives_callers};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/cache_slow_loads.rs", build_report);

const DATABASE: Service = Service("database");

async fn build_report(id: u32) -> anyhow::Result<String> {
    let report = _build_report(id).await; // Even a failure takes longer than callers wait.
    DATABASE.call(id.into()).await?;
    report
}

#[tokio::test(start_paused = true)]
async fn the_program_gets_a_report_that_takes_many_of_its_timeouts() {
    DATABASE.start_incident(Fault::Delay(20 * SECOND));
    finish(main()).await.unwrap();
    assert_eq!(DATABASE.called(), [7]);
}

#[tokio::test(start_paused = true)]
async fn the_program_gets_the_error_of_a_load_that_fails_or_hangs() {
    for (fault, is_timeout, loads) in [(Fault::Fail, false, 1), (Fault::Hang, true, 2)] {
        DATABASE.start_incident(fault);
        let error = finish(main()).await.unwrap_err();
        assert_eq!(is_timed_out(error.as_ref()), is_timeout, "{error:#}");
        assert_eq!(DATABASE.called().len(), loads);
    }
}

#[tokio::test(start_paused = true)]
async fn a_load_is_cached_after_its_only_caller_has_left() {
    DATABASE.start_incident(Fault::Delay(20 * SECOND));
    let reports = reports(&StrictTokio).unwrap();
    for _ in 0..2 {
        assert!(timeout(&StrictTokio, SECOND, report(&reports, 7)).await.is_err());
        tokio::time::sleep(20 * SECOND).await;
        assert_eq!(reports.get(&7).as_deref(), Some("report 7"));
        tokio::time::sleep(10 * MINUTE).await;
    }
    assert_eq!(DATABASE.called().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_load_that_hangs_or_fails_does_not_block_its_key() {
    let reports = reports(&StrictTokio).unwrap();
    for (fault, is_timeout) in [(Fault::Hang, true), (Fault::Fail, false), (Fault::Hang, true)] {
        DATABASE.start_incident(fault);
        let error = finish(report(&reports, 7)).await.unwrap_err();
        assert_eq!(is_timed_out(error.as_ref()), is_timeout, "{error:#}");

        DATABASE.recover();
        tokio::time::sleep(5 * SECOND).await;
        assert_eq!(finish(report(&reports, 7)).await.unwrap(), "report 7");
        tokio::time::sleep(10 * MINUTE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let reports = reports(&StrictTokio).unwrap();
    assert_survives_callers(DATABASE, 35 * SECOND, async |id| report(&reports, id).await).await;
}

#[tokio::test(start_paused = true)]
async fn items_that_always_fail_harm_no_others() {
    let reports = reports(&StrictTokio).unwrap();
    assert_survives_bad_items(DATABASE, async |id| report(&reports, id).await).await;
}
