use std::time::Duration;

use mtaio::monitor::{
    Collection, HistogramOptions, Monitor, Profiler, Registry, RegistryStats, Rule, Signal,
};
use mtaio_runtime::{Runtime, RuntimeExt};

use crate::measure::Part;

pub(super) fn parts() -> Vec<Part> {
    vec![
        Part::new("registry: watched parts", 100, |_, n| async move {
            let registry = Registry::with_max_series(n)?;
            let mut parts = Vec::new();
            for at in 0..n {
                parts.push(registry.watch(&format!("part {at}"), RegistryStats::default)?);
            }
            registry.render();
            for part in parts {
                registry.unregister(part);
            }
            Ok(registry)
        }),
        Part::new("registry: collectors", 100, |_, n| async move {
            let registry = Registry::with_max_series(n)?;
            let mut collectors = Vec::new();
            for at in 0..n {
                let shard = at.to_string();
                collectors.push(registry.register(move |metrics: &mut Collection| {
                    metrics.gauge("size", "Size.", &[("shard", &shard)], 1.0);
                })?);
            }
            registry.render();
            for collector in collectors {
                registry.unregister(collector);
            }
            Ok(registry)
        }),
        Part::new("registry: labelled counters", 1_000, |_, n| async move {
            let registry = Registry::with_max_series(n)?;
            let hits = registry.counters("hits_total", "Hits.", ["user"])?;
            let users: Vec<String> = (0..n).map(|user| (user * 7_919 % n).to_string()).collect();
            for user in &users {
                hits.with([user]).inc();
            }
            registry.render();
            for user in &users {
                hits.remove([user]);
            }
            registry.render();
            Ok(registry)
        }),
        Part::new("registry: labelled histograms", 100, |_, n| async move {
            let registry = Registry::with_max_series(n)?;
            let options = HistogramOptions::new();
            let times = registry.histograms("reply_seconds", "Times.", ["user"], &options)?;
            for user in 0..n {
                times.with([&user.to_string()]).record(1.0);
            }
            registry.gather().to_json();
            for user in 0..n {
                times.remove([&user.to_string()]);
            }
            registry.render();
            Ok(registry)
        }),
        Part::new("profiler: running spans", 1_000, |rt, n| async move {
            let profiler = Profiler::new(&rt).keep_last(1)?;
            let tasks: Vec<_> = (0..n)
                .map(|at| profiler.spawn_named(&rt, format!("job {at}"), rt.sleep(SECOND)))
                .collect();
            rt.sleep(SECOND / 2).await;
            profiler.summary();
            for task in tasks {
                task.await?;
            }
            Ok(profiler)
        }),
        Part::new("profiler: spans in a trace", 1_000, |rt, n| async move {
            let profiler = Profiler::new(&rt).keep_last(n)?;
            for at in 0..n {
                profiler.span(format!("job {}", at % 100)).run(|| ());
            }
            profiler.chrome_trace();
            profiler.clear();
            Ok(profiler)
        }),
        Part::new("monitor: series that come and go", 100, |rt, n| async move {
            let registry = Registry::with_max_series(2 * n)?;
            let hits = registry.counters("hits_total", "Hits.", ["user"])?;
            let monitor = Monitor::builder(&rt)
                .registry(&registry)
                .without_system()
                .interval(SECOND)
                .keep(3, 2 * n)
                .rule(Rule::above("busy", Signal::rate("hits_total", SECOND), 0.5))
                .rule(Rule::above("many", Signal::value("hits_total"), 0.5))
                .build()?;
            // The series of the second reading are interleaved with the series of the first.
            for users in [0, 1] {
                for user in 0..n {
                    hits.with([&(user * 2 + users).to_string()]).inc();
                }
                look(&rt, &monitor).await;
            }
            for user in 0..2 * n {
                hits.remove([&user.to_string()]);
            }
            for _ in 0..4 {
                look(&rt, &monitor).await;
            }
            Ok((registry, monitor))
        }),
    ]
}

const SECOND: Duration = Duration::from_secs(1);

/// Lets the monitor look once, which it does on another thread.
async fn look<R: Runtime>(rt: &R, monitor: &Monitor) {
    let before = monitor.stats().looks;
    monitor.start();
    while monitor.stats().looks == before {
        rt.sleep(SECOND).await;
    }
    monitor.shutdown().await;
}
