use std::time::Duration;

use mtaio::monitor::{Alert, Monitor, Registry, Rule, Severity, Signal};
use mtaio::{ConfigError, EventEmitter, Runtime};

use crate::backend::Backend;
use crate::front::Front;

/// The interval at which the monitor evaluates its rules.
const INTERVAL: Duration = Duration::from_millis(20);

/// The metrics of the service.
#[derive(Clone)]
pub struct Metrics {
    /// The server adds its own metrics.
    pub registry: Registry,
}

impl Metrics {
    pub(crate) fn new(front: &Front, backend: &Backend) -> Result<Self, ConfigError> {
        let registry = Registry::new();
        let rate = front.rate.clone();
        registry.watch("front", move || rate.stats())?;
        backend.show(&registry)?;
        Ok(Self { registry })
    }

    /// Returns all metrics in the Prometheus text format.
    pub fn page(&self) -> String {
        self.registry.render()
    }

    /// Starts a monitor that sends an alert to `emitter` when the store is down.
    pub(crate) fn watched<R: Runtime>(
        &self,
        rt: &R,
        emitter: &EventEmitter,
    ) -> Result<Monitor, ConfigError> {
        let open = Signal::value("mtaio_breaker_state").having("state", "open");
        let down = Rule::above("store_down", open, 0.5)
            // The breaker keeps reopening while the store is down. Treat that as a single alert.
            .keep_for(INTERVAL * 10)
            .severity(Severity::Critical)
            .message("the store is down, serving stale results");
        emitter.on(async |alert: &Alert| println!("alert: {alert}"));
        let monitor = Monitor::builder(rt)
            .registry(&self.registry)
            .emitter(emitter)
            .interval(INTERVAL)
            .without_system()
            .rule(down)
            .build()?;
        monitor.start();
        Ok(monitor)
    }
}
