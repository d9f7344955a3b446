//! "Needs attention" has one entry per component name.

use mtaio::RuntimeExt;
use mtaio::monitor::{Collection, Monitor, Page, Problem, Registry, Rule, Severity, Signal};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;
use mtaio_test::ms;
use serde_json::json;

use super::open_saved;

/// The entries in order, each with its name and the texts of its findings.
pub(super) fn entries(browser: &mut Browser) -> Vec<(String, Vec<String>)> {
    let entries = browser.evaluate(
        "[...document.querySelectorAll('#attention li')].map(entry => [
            entry.querySelector('b').textContent,
            [...entry.querySelectorAll('.findings > * > span')].map(it => it.textContent),
        ])",
    );
    serde_json::from_value(entries).unwrap()
}

fn report(metrics: &mut Collection) {
    let warning = |text| Problem::new(Severity::Warning, text);
    let critical = |text| Problem::new(Severity::Critical, text);
    for number in 0..10 {
        metrics.labelled("name", &format!("a{number}"), |it| it.problem(warning("is slow")));
    }
    metrics.labelled("name", "hosts", |metrics| {
        metrics.problem(warning("is slow"));
        for number in 0..100 {
            metrics.labelled("key", &format!("h{number}"), |it| it.problem(warning("is ejected")));
        }
    });
    metrics.labelled("name", "mails", |metrics| metrics.problem(critical("is full")));
    metrics.labelled("name", "supplier", |metrics| {
        metrics.gauge("app_outage", "1 during an outage.", &[], 1.0);
        metrics.problem(warning("is slow"));
        metrics.problem(Problem::counted(Severity::Critical, "rejects calls", 7));
        metrics.problem(critical("is open"));
    });
}

pub(super) fn findings_are_grouped_and_the_worst_come_first(browser: &mut Browser) {
    let html = Sim::run(0, async |rt| {
        let registry = Registry::new();
        registry.register(report).unwrap();
        let rule = Rule::above("outage", Signal::value("app_outage"), 0.5).message("is down");
        let monitor = Monitor::builder(&rt).registry(&registry).without_system();
        let monitor = monitor.rule(rule.severity(Severity::Critical)).start().unwrap();
        let page = Page::new(&rt, "shop", &registry).monitor(&monitor);
        rt.sleep(ms(10_000)).await;

        assert_eq!(page.problems().len(), 115, "only the page should group them");
        let html = page.html();
        monitor.shutdown().await;
        html
    });
    open_saved(browser, "attention", &html);

    let shown = entries(browser);
    let expected = json!([
        [
            "supplier",
            [
                "supplier is open.",
                "Alert “outage” has been firing for 10 s: is down.",
                "supplier rejects calls: 7.",
                "supplier is slow.",
            ]
        ],
        ["mails", ["mails is full."]],
        ["hosts", ["hosts is slow.", "hosts h0 is ejected."]],
        ["a0", ["a0 is slow."]],
    ]);
    assert_eq!((json!(shown[..4]), shown.len()), (expected, 12));
    assert!(browser.text("#attention").contains("h0 is ejected. There are 99 more like it."));
    assert_eq!(browser.evaluate("document.title"), "(2) shop");

    browser.evaluate("document.querySelector('#attention .more').click()");
    assert_eq!(entries(browser).len(), 13);
}
