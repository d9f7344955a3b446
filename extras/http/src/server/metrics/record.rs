//! Follows one request from its arrival to the end of its response body.

use std::mem;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::StatusCode;
use http::request::Parts;
use mtaio::monitor::{Gauge, Histogram, HistogramOptions, Labelled, Registry};
use mtaio::{ConfigError, Instant, Runtime};

use super::{End, Kind, Measured, Series};

/// What is known about a request. Dropping it counts whatever hasn't been counted yet.
pub(super) struct Record {
    measured: Arc<Measured>,
    begun: Instant,
    kind: Kind,
    route: Arc<str>,
    end: End,
    phase: Phase,
}

enum Phase {
    /// The service hasn't responded.
    Head,
    /// The request has been counted, and wasn't a failure. Its body may still break.
    Counted,
    /// The request is counted when its body ends.
    Covered { head_took: Duration },
}

impl Record {
    /// Adds a request to those in flight.
    #[inline]
    pub(super) fn begin(measured: &Arc<Measured>, head: &Parts) -> Self {
        let Measured { metrics, known, .. } = &**measured;
        let route = (metrics.route)(head);
        // Only count the request as in flight after calling the user's `route` function, which may panic.
        let kind = Kind::of(head);
        metrics.families.add_in_flight(kind, 1.0);

        let known = known.iter().map_while(OnceLock::get).find(|series| *series.route == *route);
        Self {
            begun: metrics.rt.now(),
            kind,
            route: known.map_or_else(|| route.into(), |series| Arc::clone(&series.route)),
            measured: Arc::clone(measured),
            end: End::Dropped,
            phase: Phase::Head,
        }
    }

    /// Calls the service or its body. If that panics, the request ends as an error.
    #[inline]
    pub(super) fn watch<T>(&mut self, call: impl FnOnce() -> T) -> T {
        let before = mem::replace(&mut self.end, End::Error);
        let output = call();
        self.end = before;
        output
    }

    /// Takes the status of the response head, or `None` for an error of the service. Returns the
    /// record if the body's end matters.
    #[inline]
    pub(super) fn respond(mut self, status: Option<StatusCode>) -> Option<Self> {
        self.end = status.map_or(End::Error, End::Status);

        match &self.measured.bodies {
            Some(bodies) if status.is_some() => {
                self.phase = Phase::Covered { head_took: self.end_head() };
                bodies.in_flight.add(1.0);
            }
            _ if self.end.is_failure() => return None,
            _ => {
                self.phase = Phase::Counted;
                self.count(self.end_head());
            }
        }
        Some(self)
    }

    /// Takes the way in which the body has ended, if it differs from the head's status.
    pub(super) fn end_body(mut self, end: Option<End>) {
        self.end = end.unwrap_or(self.end);
    }

    /// Removes the request from those in flight, and returns its latency.
    #[inline]
    fn end_head(&self) -> Duration {
        let metrics = &self.measured.metrics;
        let took = metrics.rt.now() - self.begun;
        metrics.families.add_in_flight(self.kind, -1.0);
        took
    }

    #[inline]
    fn count(&self, took: Duration) {
        let Measured { metrics, known, .. } = &*self.measured;
        let count = |series: &Series| {
            if let Some(requests) = &series.requests {
                requests.inc();
            }
            series.seconds.record_duration(took);
        };
        // Cache this request's series in the first empty slot.
        let series = || metrics.families.series(self.kind, &self.route, self.end);
        let mut known = known.iter().map(|known| known.get_or_init(series));
        let known = known.find(|series| {
            (series.end, series.kind) == (self.end, self.kind) && series.route == self.route
        });
        known.map_or_else(|| count(&series()), count);
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let Measured { metrics, bodies, .. } = &*self.measured;
        match self.phase {
            Phase::Head => self.count(self.end_head()),
            Phase::Counted if self.end.is_failure() => {
                metrics.broken_bodies.with([&*self.route]).inc();
            }
            Phase::Counted => {}
            Phase::Covered { head_took } => {
                if let Some(bodies) = bodies {
                    let took = (metrics.rt.now() - self.begun).saturating_sub(head_took);
                    bodies.seconds.with([&*self.route]).record_duration(took);
                    bodies.in_flight.add(-1.0);
                }
                self.count(head_took);
            }
        }
    }
}

/// The metrics of the bodies.
///
/// They are separate, because alerts take a slow head or a growing number of requests for an
/// overload. A long body, or a growing number of open bodies, is healthy.
pub(super) struct Bodies {
    seconds: Labelled<Histogram, 1>,
    in_flight: Gauge,
}

impl Bodies {
    pub(super) fn new(registry: &Registry) -> Result<Self, ConfigError> {
        let bounds = [0.1, 1.0, 2.5, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0, 3_600.0];
        let options = HistogramOptions::new().bounds(bounds);
        let help = "Time from the head of the response to the end of its body.";
        Ok(Self {
            seconds: registry.histograms("http_server_body_seconds", help, ["route"], &options)?,
            in_flight: registry.gauge("http_server_bodies_in_flight", "Open response bodies.")?,
        })
    }
}
