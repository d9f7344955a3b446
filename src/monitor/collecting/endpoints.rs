//! The metrics of [`Endpoints`](crate::policy::Endpoints), and their section of the live page.

use super::collection::Collection;
use super::section::Section;
use super::stats::Stats;
use crate::monitor::alerts::alert::Severity;
use crate::monitor::problems::problem::Problem;
use crate::policy::{EndpointStats, EndpointsStats};

const ENDPOINTS: Section = Section::new("Endpoints", "mtaio_endpoint_attempts_total").columns(&[
    ("Available", "mtaio_endpoint_available"),
    ("Attempts", "mtaio_endpoint_attempts_total"),
    ("Failures", "mtaio_endpoint_failures_total"),
    ("Throttled", "mtaio_endpoint_throttled_total"),
    ("Abandoned", "mtaio_endpoint_abandoned_total"),
    ("In flight", "mtaio_endpoint_in_flight"),
]);

impl Stats for EndpointsStats {
    fn tell(&self, metrics: &mut Collection) {
        metrics.section(&ENDPOINTS, |metrics| {
            for endpoint in &self.endpoints {
                metrics.labelled("endpoint", &endpoint.name, |metrics| report(endpoint, metrics));
            }
            if !self.endpoints.iter().any(EndpointStats::is_available) {
                metrics.problem(Problem::new(Severity::Critical, "has no available endpoint"));
            }
        });
    }
}

fn report(stats: &EndpointStats, metrics: &mut Collection) {
    let help = "1 unless the endpoint is ejected or paused.";
    metrics.gauge("mtaio_endpoint_available", help, &[], stats.is_available().into());
    let help = "Attempts that are running or waiting for its limits.";
    metrics.gauge("mtaio_endpoint_in_flight", help, &[], stats.in_flight as f64);
    for (name, help, count) in [
        ("mtaio_endpoint_attempts_total", "Attempts that were sent.", stats.attempts),
        ("mtaio_endpoint_failures_total", "Attempts that counted as failures.", stats.failures),
        ("mtaio_endpoint_throttled_total", "Attempts that were throttled.", stats.throttled),
        ("mtaio_endpoint_abandoned_total", "Attempts that callers gave up on.", stats.abandoned),
        ("mtaio_endpoint_ejections_total", "How often it was ejected.", stats.ejections),
    ] {
        metrics.counter(name, help, &[], count);
    }
    if stats.is_ejected {
        metrics.problem(Problem::new(Severity::Warning, "is ejected"));
    }
    metrics.problem(Problem::counted(Severity::Info, "throttles calls", stats.throttled));
}
