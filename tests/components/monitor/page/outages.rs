//! A breaker's outage is one entry with one start, however often its probes fail.

use mtaio::monitor::{Page, Registry};
use mtaio::policy::CircuitBreaker;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;
use serde_json::Value as Json;

use super::tab::{MINUTE, SECOND, Tab, monitored};

/// Returns a watched breaker that opens after 5 s, and then admits one probe every 20 s.
async fn tripped_breaker(rt: &Sim, registry: &Registry) -> CircuitBreaker {
    let breaker = CircuitBreaker::builder(rt).open_for(SECOND * 20).probes(1).build().unwrap();
    let watched = breaker.clone();
    registry.watch("supplier", move || watched.stats()).unwrap();

    rt.sleep(SECOND * 5).await;
    while let Ok(call) = breaker.try_begin() {
        call.failure();
    }
    breaker
}

/// The start of each entry of some lists, in seconds since the page was created.
fn starts(page: &Page, lists: &[&str]) -> Vec<f64> {
    let data: Json = serde_json::from_str(&page.json()).unwrap();
    let entries = lists.iter().flat_map(|list| data[list].as_array().unwrap());
    entries.map(|it| data["uptime"].as_f64().unwrap() + it["since"].as_f64().unwrap()).collect()
}

fn active(page: &Page) -> Vec<f64> {
    starts(page, &["problems", "symptoms"])
}

fn ended(page: &Page) -> Vec<f64> {
    starts(page, &["ended_problems"])
}

#[test]
fn an_outage_keeps_its_start_and_ends_when_the_breaker_closes() {
    // A busy service sends its probe immediately, and a quiet one after minutes.
    for idle in [0, 30, 180] {
        Sim::run(0, async |rt| {
            let registry = Registry::new();
            let (_monitor, page) = monitored(&rt, &registry);
            let breaker = tripped_breaker(&rt, &registry).await;
            let assert_continues =
                || assert_eq!((active(&page), ended(&page)), (vec![5.0], vec![]));

            for _ in 0..4 {
                assert_continues();
                rt.sleep(SECOND * (20 + idle)).await;
                assert_continues();

                let probe = breaker.try_begin().unwrap();
                assert_continues();
                probe.failure();
            }

            rt.sleep(SECOND * 20).await;
            breaker.try_begin().unwrap().success();
            assert_eq!((active(&page), ended(&page)), (vec![], vec![5.0]));
        });
    }
}

#[test]
fn a_health_check_sees_only_the_present_state_of_a_breaker() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let (_monitor, page) = monitored(&rt, &registry);
        let breaker = tripped_breaker(&rt, &registry).await;

        rt.sleep(MINUTE).await;
        assert!(page.problems().is_empty(), "the breaker would admit a call");

        breaker.try_begin().unwrap().failure();
        assert_eq!(page.problems()[0].since(), Some(rt.now()));
    });
}

#[test]
fn the_outage_of_a_breaker_that_gets_no_more_calls_ends_after_five_minutes() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let (_monitor, page) = monitored(&rt, &registry);
        let _breaker = tripped_breaker(&rt, &registry).await;

        rt.sleep(MINUTE * 5).await;
        assert_eq!((active(&page), ended(&page)), (vec![10.0], vec![]));
        rt.sleep(MINUTE).await;
        assert_eq!((active(&page), ended(&page)), (vec![], vec![10.0]));
    });
}

pub fn a_continuing_outage_has_not_ended(browser: &mut Browser) {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let (_monitor, page) = monitored(&rt, &registry);
        let breaker = tripped_breaker(&rt, &registry).await;
        for _ in 0..10 {
            rt.sleep(SECOND * 20).await;
            let probe = breaker.try_begin().unwrap();
            rt.sleep(SECOND * 10).await;
            probe.failure();
        }

        let mut tab = Tab::open(browser, &rt, &page);
        assert!(tab.has("#ended[hidden]"), "no problem should have ended");
        tab.assert_shows("#attention", "The breaker has been open for 5 min, rejecting calls.");

        tab.watch(MINUTE, MINUTE).await;
        tab.assert_shows("#attention", "has been open for 6 min, waiting for a call to test");

        breaker.try_begin().unwrap().success();
        tab.watch(SECOND * 2, SECOND * 2).await;
        tab.assert_shows("#attention", "Nothing at the moment");
        tab.assert_shows("#ended li:only-child", "The breaker was open, rejecting calls.");
        tab.close();
    });
}
