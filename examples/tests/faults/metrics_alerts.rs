use futures::FutureExt;
use mtaio::monitor::AlertState;

use crate::support::{SECOND, simulate};

example!("metrics_alerts");

/// Alternates between 20 s of normal traffic and 20 s of an incident, which has the given errors
/// per second and response time. Only `rule` must fire, once for each incident.
async fn fires_in_each_incident(rt: impl Runtime, incident: (u64, f64), rule: &str) {
    let registry = Registry::new();
    let errors = registry.counter("errors_total", "Failed requests.").unwrap();
    let latency = registry.histogram("response_seconds", "Response times.").unwrap();
    let monitor = start_monitor(&rt, &registry).await.unwrap();
    let mut alerts = monitor.alerts(Overflow::DropOldest(16)).unwrap();

    let mut alerts_during = async |(failed, seconds): (u64, f64)| {
        for _ in 0..20 {
            errors.add(failed);
            latency.record_many(seconds, 100);
            rt.sleep(SECOND).await;
        }
        let received = std::iter::from_fn(|| alerts.next().now_or_never().flatten());
        received.map(|alert| (alert.name.clone(), alert.state)).collect::<Vec<_>>()
    };

    // These errors add up to more than the threshold, but not within one window.
    let normal = (6, 0.1);
    assert_eq!(alerts_during(normal).await, []);
    for _ in 0..2 {
        assert_eq!(alerts_during(incident).await, [(rule.into(), AlertState::Firing)]);
        assert_eq!(alerts_during(normal).await, [(rule.into(), AlertState::Resolved)]);
    }
    monitor.shutdown().await;
}

#[test]
fn each_outage_raises_one_alert_which_resolves() {
    simulate(|rt| fires_in_each_incident(rt, (100, 0.1), "too_many_errors"));
}

#[test]
fn each_slowdown_raises_one_alert_which_resolves() {
    simulate(|rt| fires_in_each_incident(rt, (0, 2.0), "slow_responses"));
}

#[test]
fn an_outage_right_after_the_start_raises_an_alert() {
    simulate(async |rt| {
        let registry = Registry::new();
        let errors = registry.counter("errors_total", "Failed requests.").unwrap();
        let monitor = start_monitor(&rt, &registry).await.unwrap();
        errors.add(120);
        rt.sleep(SECOND).await;
        assert_eq!(monitor.firing().len(), 1);
        monitor.shutdown().await;
    });
}
