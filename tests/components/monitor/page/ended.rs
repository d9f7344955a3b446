//! The problems that have ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use mtaio::RuntimeExt;
use mtaio::monitor::{Collection, Monitor, Page, Problem, Registry, Severity};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;
use serde_json::Value as Json;

use super::HOSTILE;
use super::tab::{HOUR, MINUTE, SECOND, Tab, monitored, outage, watched_breaker};

/// The name of each ended problem, and its start and its end in seconds since the page was created.
fn ended(page: &Page) -> Vec<(String, Option<f64>, f64)> {
    let data: Json = serde_json::from_str(&page.json()).unwrap();
    let time = |time: &Json| Some(data["uptime"].as_f64()? + time.as_f64()?);
    let problems = data["ended_problems"].as_array().unwrap().iter();
    let name = |problem: &Json| problem["labels"]["name"].as_str().unwrap().to_owned();
    problems.map(|it| (name(it), time(&it["since"]), time(&it["until"]).unwrap())).collect()
}

/// Registers a component that reports the returned number of events.
fn counted(registry: &Registry, name: &'static str) -> Arc<AtomicU64> {
    let total = Arc::new(AtomicU64::new(0));
    let read = Arc::clone(&total);
    let report = move |metrics: &mut Collection| {
        let total = read.load(Ordering::Relaxed);
        let problem = Problem::counted(Severity::Warning, "drops items", total);
        metrics.labelled("name", name, |metrics| metrics.problem(problem));
    };
    registry.register(report).unwrap();
    total
}

#[test]
fn a_state_ends_when_it_is_gone_and_events_end_with_the_last_one() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let breaker = watched_breaker(&rt, &registry, "supplier");
        let dropped = counted(&registry, "mails");
        let (_monitor, page) = monitored(&rt, &registry);

        rt.sleep(SECOND * 65).await;
        dropped.store(3, Ordering::Relaxed);
        outage(&rt, &breaker, MINUTE).await;
        rt.sleep(MINUTE * 5).await;

        let expected = [("supplier".into(), Some(70.0), 130.0), ("mails".into(), Some(60.0), 70.0)];
        assert_eq!(ended(&page), expected);
        assert!(page.problems().is_empty());
    });
}

#[test]
fn a_problem_that_returns_within_a_minute_is_one_episode() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let breaker = watched_breaker(&rt, &registry, "supplier");
        let (_monitor, page) = monitored(&rt, &registry);

        rt.sleep(SECOND * 5).await;
        for calm in [20, 20, 120, 20] {
            outage(&rt, &breaker, SECOND * 20).await;
            rt.sleep(SECOND * calm).await;
        }
        let times: Vec<_> = ended(&page).into_iter().map(|it| (it.1, it.2)).collect();
        assert_eq!(times, [(Some(230.0), 250.0), (Some(10.0), 110.0)]);
    });
}

#[test]
fn without_readings_a_problem_ends_when_it_was_last_seen() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let breaker = watched_breaker(&rt, &registry, "supplier");
        let page = Page::new(&rt, "shop", &registry);

        breaker.force_open();
        rt.sleep(SECOND * 5).await;
        assert_eq!(ended(&page), []);
        breaker.reset();
        rt.sleep(MINUTE * 30).await;
        assert_eq!(ended(&page), [("supplier".into(), None, 5.0)]);
    });
}

#[test]
fn they_are_listed_for_as_long_as_the_history_reaches() {
    for (points, reach) in [(10, HOUR), (360, HOUR), (1_080, HOUR * 3)] {
        Sim::run(0, async |rt| {
            let monitor = Monitor::builder(&rt).keep(points, 100).without_system().start().unwrap();
            let breaker = watched_breaker(&rt, monitor.registry(), "supplier");
            let page = Page::new(&rt, "shop", monitor.registry()).monitor(&monitor);

            outage(&rt, &breaker, MINUTE).await;
            rt.sleep(reach - MINUTE).await;
            assert_eq!(ended(&page).len(), 1);
            rt.sleep(MINUTE * 2).await;
            assert_eq!(ended(&page), []);
        });
    }
}

#[test]
fn many_keys_of_one_component_displace_no_other_and_keep_the_data_small() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let breaker = watched_breaker(&rt, &registry, "supplier");
        let is_down = Arc::new(AtomicBool::new(false));
        let read = Arc::clone(&is_down);
        let report = move |metrics: &mut Collection| {
            for host in 0..1_000 {
                metrics.labelled("name", "hosts", |metrics| {
                    metrics.labelled("key", &format!("host-{host}"), |metrics| {
                        metrics.gauge("app_calls", "Calls.", &[], 1.0);
                        metrics.gauge("app_connections", "Connections.", &[], 1.0);
                        if read.load(Ordering::Relaxed) {
                            metrics.problem(Problem::new(Severity::Warning, "is ejected"));
                        }
                    });
                });
            }
        };
        registry.register(report).unwrap();
        let page = Page::new(&rt, "shop", &registry);
        let healthy = page.json().len();

        for (is_open, are_down) in [(true, false), (false, true), (false, false)] {
            if is_open {
                breaker.force_open();
            } else {
                breaker.reset();
            }
            is_down.store(are_down, Ordering::Relaxed);
            rt.sleep(SECOND).await;
            let _ = page.problems();
        }

        let ended = ended(&page);
        assert_eq!((ended.len(), &*ended[99].0), (100, "supplier"));
        assert!(page.json().len() < healthy * 6 / 5, "{} after {healthy}", page.json().len());
    });
}

pub fn a_new_tab_lists_them(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let breaker = watched_breaker(&rt, &registry, HOSTILE);
        let dropped = counted(&registry, HOSTILE);
        let (_monitor, page) = monitored(&rt, &registry);

        rt.sleep(SECOND * 65).await;
        dropped.store(3, Ordering::Relaxed);
        outage(&rt, &breaker, MINUTE).await;
        rt.sleep(MINUTE * 20).await;
        outage(&rt, &breaker, MINUTE * 3).await;
        rt.sleep(MINUTE * 20).await;

        let mut tab = Tab::open(browser, &rt, &page);
        tab.assert_shows("#attention", "Nothing at the moment");
        tab.assert_shows("#ended li:first-child", "00:22:10 to 00:25:10 (3 min)");
        for text in ["</script><img", "was forced open", "drops items: 3", "00:01:00 to 00:02:10"] {
            tab.assert_shows("#ended li:nth-child(2):last-child", text);
        }
        assert!(!tab.has("img, b b"));
        tab.close();
    });
}
