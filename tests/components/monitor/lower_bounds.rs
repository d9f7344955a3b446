//! A `below` rule on a rate or an increase waits for a whole window.

use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::monitor::{Monitor, Registry, Rule, Signal};
use mtaio_sim::Sim;

use crate::monitor::SECOND;

const MINUTE: Duration = Duration::from_mins(1);

/// Counts one request a second, on the route that `traffic` returns. Returns the second at which
/// `rule` first fires.
fn fires_at(rule: Rule, traffic: fn(u32) -> Option<&'static str>) -> Option<u32> {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let requests = registry.counters("requests_total", "Requests.", ["route"]).unwrap();
        requests.with(["/old"]).add(0);
        let monitor = Monitor::builder(&rt).registry(&registry).without_system();
        let monitor = monitor.rule(rule).start().unwrap();

        for second in 0..300 {
            rt.sleep(SECOND / 2).await;
            if !monitor.firing().is_empty() {
                return Some(second);
            }
            traffic(second).inspect(|route| requests.with([route]).inc());
            rt.sleep(SECOND / 2).await;
        }
        None
    })
}

fn low_traffic() -> [Rule; 3] {
    [
        Rule::below("increase", Signal::increase("requests_total", MINUTE), 30.0),
        Rule::below("rate", Signal::rate("requests_total", MINUTE), 0.5),
        Rule::below("sum", Signal::increase("requests_total", MINUTE).sum(), 30.0),
    ]
}

#[test]
fn a_start_fires_nothing() {
    for rule in low_traffic() {
        assert_eq!(
            fires_at(rule.clone(), |second| (second >= 15).then_some("/old")),
            None,
            "{rule}"
        );
    }
}

#[test]
fn a_stall_from_the_start_fires_after_one_window() {
    for rule in low_traffic() {
        assert_eq!(fires_at(rule.clone(), |_| None), Some(60), "{rule}");
    }
}

#[test]
fn a_sum_includes_the_traffic_that_moves_to_a_new_series() {
    let [.., sum] = low_traffic();
    assert_eq!(fires_at(sum, |second| Some(if second < 120 { "/old" } else { "/new" })), None);
}
