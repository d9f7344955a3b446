//! The page is never green when the service isn't, or when it can't tell.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mtaio::monitor::{
    Collection, Monitor, Page, Process, Registry, Rule, Section, Severity, Signal, System,
};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;

use super::attention::entries;
use super::charts::GREEN;
use super::tab::{MINUTE, SECOND, Tab, monitored};

pub fn alerts_show_their_severity_and_value(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        registry.gauge("app_error_ratio", "Errors.").unwrap().set(0.004_21);
        let rule = Rule::above("errors", Signal::value("app_error_ratio"), 0.001);
        let monitor = Monitor::builder(&rt).registry(&registry).without_system();
        let monitor = monitor.rule(rule.message("requests fail")).start().unwrap();
        rt.sleep(SECOND * 5).await;
        for _ in 0..9 {
            monitor.alert(Severity::Critical, "the certificate has expired");
        }

        let page = Page::new(&rt, "shop", &registry).monitor(&monitor);
        let mut tab = Tab::open(browser, &rt, &page);
        tab.assert_shows("#attention", "firing for 5 s: requests fail. Its value is 0.00421.");
        tab.assert_shows(".alert.notable", "requests fail. Its value is 0.00421. since 00:00:00");
        tab.assert_shows(".alert:has(.icon.bad)", "the certificate has expired");
        assert!(!tab.has(".alerts .fine"));

        tab.browser.evaluate("document.querySelector('.alerts .more').click()");
        assert_eq!(tab.browser.evaluate("document.querySelectorAll('.alert').length"), 10);
        tab.close();
    });
}

pub fn a_periodic_task_that_fails_is_not_green(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let tasks = Arc::new(Supervisor::new(&rt, &CancellationToken::new()));
        let watched = Arc::clone(&tasks);
        registry.watch("background", move || watched.stats()).unwrap();
        let is_broken = Arc::new(AtomicBool::new(false));
        let broken = Arc::clone(&is_broken);
        let run = move || {
            let result = if broken.load(Ordering::Relaxed) { Err("no route") } else { Ok(()) };
            async move { result }
        };
        tasks.try_spawn_every("price refresh", MINUTE * 10, run).unwrap();
        let (_monitor, page) = monitored(&rt, &registry);

        // The last of three failed runs is so long ago that `problems` has forgotten it.
        rt.sleep(MINUTE * 5).await;
        is_broken.store(true, Ordering::Relaxed);
        rt.sleep(MINUTE * 33).await;
        let mut tab = Tab::open(browser, &rt, &page);
        assert_eq!(tab.browser.text(".tasks td.state.notable"), "failing");
        tab.assert_shows("#attention", "(3 runs in a row)");
        assert_matches!(tab.extent(".tasks", GREEN), (0, 25..=27));

        is_broken.store(false, Ordering::Relaxed);
        tab.hide();
        rt.sleep(MINUTE * 3).await;
        tab.show();
        assert_eq!(tab.browser.text(".tasks td.state.fine"), "running");
        tab.assert_shows("#ended", "(3 runs in a row)");
        tab.close();
        tasks.shutdown(SECOND).await.unwrap();
    });
}

pub fn a_queue_whose_attempts_fail_needs_attention(browser: &mut Browser) {
    const JOBS: Section =
        Section::new("Jobs", "mtaio_jobs_delayed").columns(&[("Delayed", "mtaio_jobs_delayed")]);

    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let clock = rt.clone();
        let began = rt.now();
        // As a `JobQueue` reports it: 430 jobs fail, and then the queue is quiet while they back off.
        let report = move |metrics: &mut Collection| {
            let failed = (clock.now() - began).as_secs().min(86) * 5;
            metrics.labelled("name", "mails", |metrics| {
                metrics.section(&JOBS, |metrics| {
                    metrics.gauge("mtaio_jobs_delayed", "Delayed.", &[], failed as f64);
                    metrics.counter("mtaio_jobs_failed_total", "Failed.", &[], failed);
                    metrics.counter("mtaio_jobs_succeeded_total", "Succeeded.", &[], 1_000);
                });
            });
        };
        registry.register(report).unwrap();
        let (_monitor, page) = monitored(&rt, &registry);
        rt.sleep(MINUTE * 10).await;

        let mut tab = Tab::open(browser, &rt, &page);
        for _ in 0..3 {
            let listed = entries(tab.browser);
            assert_matches!(&listed[..], [(name, _)] if name == "mails", "{listed:?}");
            tab.assert_shows("#attention", "failing attempts for 10 min, most recently 100 %");
            tab.assert_shows(".reason.notable", "is failing attempts, most recently 100 %");
            tab.watch(SECOND * 2, SECOND * 2).await;
        }
        tab.close();
    });
}

pub fn pausing_during_a_refresh_pauses(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let orders = registry.gauge("app_orders", "Orders.").unwrap();
        let page = Page::new(&rt, "shop", &registry);
        let mut tab = Tab::open(browser, &rt, &page);

        orders.set(4_321.0);
        rt.sleep(SECOND * 2).await;
        let held = tab.server.hold();
        tab.browser.evaluate("refresh(); document.getElementById('pause').click()");
        tab.server.publish(&page);
        drop(held);
        tab.browser.wait_for("!isAsking");
        assert_eq!(tab.browser.text("#status"), "Paused, as of 00:00:00 UTC");
        tab.assert_shows("#attention", "Nothing as of 00:00:00");
        assert!(!tab.browser.text(".metrics").contains("4,321"));

        tab.browser.evaluate("document.getElementById('pause').click()");
        tab.browser.wait_for_text("#status", "Live, as of 00:00:02 UTC");
        tab.assert_shows(".metrics", "4,321");
        tab.close();
    });
}

pub fn old_system_numbers_show_their_age(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let source = || {
            let mut system = System::default();
            system.process = Ok(Process { resident: 68 << 20, ..Process::default() });
            system
        };
        let monitor = Monitor::builder(&rt).system(source).start().unwrap();
        let page = Page::new(&rt, "shop", monitor.registry()).monitor(&monitor);
        rt.sleep(SECOND * 15).await;
        let mut tab = Tab::open(browser, &rt, &page);
        assert_eq!(tab.browser.text("#tiles dd"), "68 MiB");

        // To the page, readings that have stopped look like readings that are stuck.
        monitor.shutdown().await;
        tab.watch(MINUTE, SECOND * 20).await;
        assert_eq!(tab.browser.text("#tiles dd"), "68 MiB 65 s old");
        tab.assert_shows("#attention", "no reading for 65 s, so alerts and system numbers are");

        monitor.start();
        tab.watch(SECOND * 2, SECOND * 2).await;
        assert_eq!(tab.browser.text("#tiles dd"), "68 MiB");
        tab.assert_shows("#attention", "Nothing at the moment");
        tab.close();
    });
}

pub fn a_blocked_script_is_explained(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let mut tab = Tab::new(browser, &rt, &Page::new(&rt, "shop", &Registry::new()));
        tab.server.replace_policy("default-src 'self'");
        tab.browser.open(&format!("http://{}/live", tab.server.address()));

        tab.browser.wait_for_text("#attention", "script didn't run");
        tab.assert_shows("#attention", "Content-Security-Policy");
        tab.assert_shows("#attention", "Page::CONTENT_SECURITY_POLICY");
        assert!(!tab.browser.text("body").contains("Nothing"));
        tab.browser.open("about:blank");
        assert!(tab.browser.take_errors().iter().any(|error| error.contains("default-src")));
    });
}
