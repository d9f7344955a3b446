use mtaio::monitor::{Collection, Problem, Section, Severity, Stats};

/// Statistics of a [`RedisNode`](crate::RedisNode). Counters start when it is built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RedisStats {
    /// Commands issued.
    pub calls: u64,
    /// Commands that got no reply because of a timeout or disconnect. Error replies don't count.
    pub failed: u64,
    /// Connections that the connector has opened.
    pub connections: u64,
    /// Keys that the server reported as changed.
    pub invalidations: u64,
    /// In-flight commands, including those whose call was dropped.
    pub in_flight: usize,
    /// Whether the node is connected, as far as it knows.
    pub is_connected: bool,
    /// Whether [tracking](crate::RedisBuilder::track) is active on the current connection. If not, near caches keep
    /// values for at most [`near_ttl`](crate::RedisBuilder::near_ttl).
    pub is_tracking: bool,
    /// Whether the server is a replica, as after a failover. It is checked every 10 s.
    pub is_replica: bool,
}

const NODES: Section = Section::new("Redis nodes", "mtaio_redis_calls_total").columns(&[
    ("Calls", "mtaio_redis_calls_total"),
    ("Failed", "mtaio_redis_failed_total"),
    ("In flight", "mtaio_redis_in_flight"),
]);

impl Stats for RedisStats {
    fn tell(&self, metrics: &mut Collection) {
        metrics.section(&NODES, |metrics| {
            for (name, help, count) in [
                ("mtaio_redis_calls_total", "Commands.", self.calls),
                ("mtaio_redis_failed_total", "Commands without a reply.", self.failed),
                (
                    "mtaio_redis_connections_total",
                    "Connections that were opened.",
                    self.connections,
                ),
                (
                    "mtaio_redis_invalidations_total",
                    "Keys reported as changed.",
                    self.invalidations,
                ),
            ] {
                metrics.counter(name, help, &[], count);
            }
            for (name, help, value) in [
                ("mtaio_redis_in_flight", "Commands in flight.", self.in_flight as f64),
                ("mtaio_redis_connected", "1 if it is connected.", self.is_connected.into()),
                ("mtaio_redis_tracking", "1 if changes are reported.", self.is_tracking.into()),
                ("mtaio_redis_replica", "1 if the server is a replica.", self.is_replica.into()),
            ] {
                metrics.gauge(name, help, &[], value);
            }
            // Report failed calls rather than a missing connection, because an unused node isn't connected either.
            let silent = "doesn't answer";
            metrics.problem(Problem::counted(Severity::Critical, silent, self.failed));
            if self.is_replica {
                metrics.problem(Problem::new(Severity::Critical, "is a replica, so writes fail"));
            }
        });
    }
}
