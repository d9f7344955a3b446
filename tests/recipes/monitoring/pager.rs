//! Alerts for a pager that is down.

use std::cell::RefCell;

use mtaio::monitor::{Registry, Rule, Signal};
use tokio::time::{Instant, sleep};

use crate::support::callers::with_deadline;
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/monitor_pager.rs", send_page);

const PAGER: Service = Service("pager");

thread_local!(static PAGES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) });

async fn send_page(text: String) -> anyhow::Result<()> {
    PAGER.call(0).await?;
    PAGES.with_borrow_mut(|pages| pages.push(text));
    Ok(())
}

/// A rule fires and resolves while the pager has `fault`, twice.
async fn every_alert_arrives_in_order(fault: Fault) {
    let registry = Registry::new();
    let backlog = registry.gauge("backlog", "Waiting jobs.").unwrap();
    let rule = Rule::above("backlog", Signal::value("backlog"), 0.0).message("jobs are waiting");
    let monitor = monitor_with_pager(&Tokio::current().unwrap()).unwrap();
    let monitor = monitor.without_system().registry(&registry).rule(rule).start().unwrap();

    for _incident in 0..2 {
        PAGER.start_incident(fault);
        for jobs in [7.0, 0.0] {
            backlog.set(jobs);
            sleep(10 * MINUTE).await;
        }
        PAGER.recover();
        finish(monitor.delivered()).await;

        let expected = [
            "[warning] backlog firing: jobs are waiting (7)",
            "[warning] backlog resolved: jobs are waiting (0)",
        ];
        assert_eq!(PAGES.take(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn every_alert_arrives_after_errors() {
    every_alert_arrives_in_order(Fault::Fail).await;
}

#[tokio::test(start_paused = true)]
async fn every_alert_arrives_after_calls_that_hang() {
    every_alert_arrives_in_order(Fault::Hang).await;
}

#[tokio::test(start_paused = true)]
async fn every_alert_arrives_after_a_long_retry_after() {
    every_alert_arrives_in_order(Fault::Throttle(5 * MINUTE)).await;
}

#[tokio::test(start_paused = true)]
async fn a_rejected_page_is_counted_and_does_not_hold_up_the_rest() {
    PAGER.inject(Fault::Reject, 1..=1);
    PAGER.inject(Fault::Reject, 3..=3);
    let monitor = monitor_with_pager(&Tokio::current().unwrap()).unwrap().build().unwrap();
    for message in ["1", "2", "3", "4"] {
        monitor.alert(Severity::Critical, message);
    }

    finish(monitor.delivered()).await;
    assert_eq!(PAGES.take(), ["[critical] alert by hand: 2", "[critical] alert by hand: 4"]);
    assert_eq!(monitor.stats().failed, 2);
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_waits_for_a_retry_but_not_for_the_end_of_an_outage() {
    PAGER.inject(Fault::Fail, 1..=2);
    finish(main()).await.unwrap();
    assert_eq!(PAGES.take().len(), 1);

    PAGER.start_incident(Fault::Hang);
    let start = Instant::now();
    finish(main()).await.unwrap();
    assert!(start.elapsed() < 6 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn an_alert_outlives_the_deadline_of_the_request_that_raised_it() {
    PAGER.hang_once();
    let monitor = monitor_with_pager(&Tokio::current().unwrap()).unwrap().build().unwrap();
    let request = async {
        monitor.alert(Severity::Critical, "1");
        monitor.delivered().await;
    };
    assert_eq!(with_deadline(SECOND, request).await, None);

    sleep(MINUTE).await;
    assert_eq!(PAGES.take(), ["[critical] alert by hand: 1"]);
}

#[tokio::test(start_paused = true)]
async fn a_page_that_arrives_after_its_timeout_arrives_twice() {
    PAGER.inject(Fault::CommitAfter(MINUTE / 4), 1..=1);
    let monitor = monitor_with_pager(&Tokio::current().unwrap()).unwrap();
    let monitor = monitor.without_system().start().unwrap();
    monitor.alert(Severity::Critical, "the database is down");

    sleep(MINUTE).await;
    assert_eq!(PAGER.succeeded().len(), 2, "the guide warns of this");
}
