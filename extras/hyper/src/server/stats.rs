use mtaio::monitor::{Collection, Problem, Severity, Stats};

/// The connection metrics of a server.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ConnectionStats {
    pub(super) limit: usize,
    pub(super) open: usize,
    pub(super) busy: usize,
    pub(super) accepted: u64,
    pub(super) evicted: u64,
    pub(super) delayed: u64,
}

impl Stats for ConnectionStats {
    fn tell(&self, metrics: &mut Collection) {
        for (name, help, value) in [
            ("mtaio_server_connections", "Open connections.", self.open),
            ("mtaio_server_busy_connections", "Connections with a request in flight.", self.busy),
            ("mtaio_server_max_connections", "The limit on open connections.", self.limit),
        ] {
            metrics.gauge(name, help, &[], value as f64);
        }
        for (name, help, value) in [
            ("mtaio_server_accepted_total", "Connections accepted.", self.accepted),
            ("mtaio_server_evicted_total", "Idle connections closed to make room.", self.evicted),
            (
                "mtaio_server_delayed_total",
                "Connections that found all others in use.",
                self.delayed,
            ),
        ] {
            metrics.counter(name, help, &[], value);
        }
        metrics.problem(Problem::counted(Severity::Warning, "is out of connections", self.delayed));
    }
}
