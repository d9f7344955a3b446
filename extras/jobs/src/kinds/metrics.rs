//! The metrics of all kinds: each queue's statistics, how long jobs wait and run, and which kind fills a pool.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use mtaio::ConfigError;
use mtaio::monitor::{
    Collection, CollectorId, Histogram, HistogramOptions, Problem, Registry, Severity, Stats,
};
use mtaio_runtime::{DynRuntime, Instant, Runtime};

use super::{Jobs, Kind};
use crate::Job;
use crate::run::Pool;
use crate::sync::lock;

/// The buckets in seconds, from 5 ms to an hour.
const BOUNDS: [f64; 13] =
    [0.005, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0, 60.0, 120.0, 300.0, 900.0, 3600.0];

/// A kind needs attention if its jobs run for this long, while another kind has waited this long for a worker.
const LONG: Duration = Duration::from_secs(30);

pub(super) struct KindMetrics {
    rt: DynRuntime,
    wait: Histogram,
    run: Histogram,
    /// The pools in this process that run the kind.
    pools: Mutex<Vec<Weak<Pool>>>,
}

/// Records the run time when it is dropped, so that timeouts and panics count too.
pub(super) struct RunTimer<'a> {
    metrics: &'a KindMetrics,
    started: Instant,
}

impl KindMetrics {
    pub(super) fn new(rt: &DynRuntime) -> Result<Self, ConfigError> {
        let options = HistogramOptions::new().bounds(BOUNDS);
        let (wait, run) = (Histogram::new(&options)?, Histogram::new(&options)?);
        Ok(Self { rt: rt.clone(), wait, run, pools: Mutex::default() })
    }

    pub(super) fn start<T>(&self, job: &Job<T>) -> RunTimer<'_> {
        if let Some(waited) = job.waited() {
            self.wait.record_duration(waited);
        }
        RunTimer { metrics: self, started: self.rt.now() }
    }

    pub(super) fn joined(&self, pool: &Arc<Pool>) {
        let mut pools = lock(&self.pools);
        pools.retain(|pool| pool.strong_count() > 0);
        pools.push(Arc::downgrade(pool));
    }
}

impl Drop for RunTimer<'_> {
    fn drop(&mut self) {
        self.metrics.run.record_duration(self.metrics.rt.now() - self.started);
    }
}

impl<C: 'static> Jobs<C> {
    /// Exports the [statistics](crate::JobStats) of each kind with the label `name`, and histograms of how long its jobs
    /// waited and ran. The live page also names a kind whose slow jobs keep others from getting a worker.
    ///
    /// The gauges of a kind that this process neither pushes nor runs are up to 15 s old.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the registry already has a queue with the name of a kind.
    #[doc(alias = "metrics")]
    pub fn watch(&self, registry: &Registry) -> Result<CollectorId, ConfigError> {
        let jobs = self.clone();
        registry.register(move |metrics: &mut Collection| {
            for kind in jobs.kinds.iter() {
                metrics.labelled("name", kind.name, |metrics| jobs.report(kind, metrics));
            }
        })
    }

    fn report(&self, kind: &Kind<C>, metrics: &mut Collection) {
        kind.shared.watch();
        let stats = kind.shared.stats();
        stats.tell(metrics);
        if kind.run.is_none() {
            return;
        }
        if stats.longest_running >= LONG {
            self.fills_a_pool(kind).into_iter().for_each(|problem| metrics.problem(problem));
        }
        let help = "How long jobs were ready before an attempt started.";
        metrics.histogram("mtaio_jobs_wait_seconds", help, &[], kind.metrics.wait.value());
        let help = "How long attempts ran.";
        metrics.histogram("mtaio_jobs_run_seconds", help, &[], kind.metrics.run.value());
    }

    fn fills_a_pool(&self, kind: &Kind<C>) -> Option<Problem> {
        let pools: Vec<_> = lock(&kind.metrics.pools).iter().filter_map(Weak::upgrade).collect();
        pools.iter().find_map(|pool| {
            let full = pool.congestion().filter(|full| full.busiest == kind.name)?;
            let waiting = self.kinds.iter().filter(|other| full.waiting.contains(&other.name));
            let (delay, name) =
                waiting.map(|other| (other.shared.stats().delay, other.name)).max()?;
            let (running, size) = (full.running, pool.size());
            let detail = format!("{running} of {size}, while {name} has waited for {delay:.0?}");
            (delay >= LONG)
                .then(|| Problem::new(Severity::Warning, "holds the workers").detail(detail))
        })
    }
}
