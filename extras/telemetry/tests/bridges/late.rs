//! OpenTelemetry gets the built-in metrics that appear after the bridge, without an `update`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use mtaio::cache::{DistributedCache, FaultNodeStats, LayeredCache, MemoryNode};
use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, AdaptiveRateLimiter, KeyedRateLimiter, Rate, RateLimiter,
    Window, WindowLimiter,
};
use mtaio::monitor::{Collection, MonitorStats, ProfilerStats, Registry, RunTotals, Stats};
use mtaio::policy::{Endpoints, Policy, RetryBudget, UnlessPermanent};
use mtaio::stream::{BroadcastStats, MapStats, Progress};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, batch, event, executor, observable, pipeline, queue, time};
use mtaio_sim::Sim;
use mtaio_telemetry::OpenTelemetryBridge;
use opentelemetry::metrics::MeterProvider;
use opentelemetry_sdk::metrics::SdkMeterProvider;

use crate::exporter::TextExporter;

const MINUTE: Duration = Duration::from_mins(1);

/// The metrics of components that need a server or another crate. For these, the test relies on
/// "Metrics" to say "absent" if a metric can appear late.
const NOT_WATCHED: [&str; 7] =
    ["client_", "jobs_", "lease_", "redis_", "server_", "shared_limit_", "stream_"];

/// A component's settings decide whether it has these metrics, so they never appear late.
const BY_SETTINGS: [&str; 2] = ["mtaio_bulk_timed_out_total", "mtaio_pipeline_in_flight"];

fn export(registry: &Registry) -> (TextExporter, SdkMeterProvider) {
    let exported = TextExporter::default();
    let provider = SdkMeterProvider::builder().with_periodic_exporter(exported.clone()).build();
    OpenTelemetryBridge::new(registry, &provider.meter("test")).unwrap();
    (exported, provider)
}

#[test]
fn a_supervisors_later_tasks_need_no_update() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let tasks = Arc::new(Supervisor::new(&rt, &CancellationToken::new()));
        let watched = Arc::clone(&tasks);
        let collector = registry.watch("background", move || watched.stats()).unwrap();
        let (exported, provider) = export(&registry);

        provider.force_flush().unwrap();
        assert!(exported.0.lock().unwrap().is_empty(), "an unused instrument should be silent");

        tasks.try_spawn_every("prices", MINUTE, || async { io::Result::Ok(()) }).unwrap();
        provider.force_flush().unwrap();
        let families = registry.gather().families;
        assert_eq!(families.len(), 6);
        for family in families {
            let series = format!("{}{{name=background,task=prices}}", family.name);
            assert!(exported.get(&series).is_some(), "{series}");
        }
        registry.unregister(collector);
    });
}

#[test]
fn exactly_the_metrics_that_a_new_component_lacks_are_created_up_front() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics.md");
    let page = fs::read_to_string(page).unwrap();
    let rows = page.lines().filter_map(|row| row.strip_prefix("| `mtaio_")?.split_once("` |"));
    let rows = rows
        .flat_map(|(names, meaning)| names.split("`, `mtaio_").map(move |name| (name, meaning)));
    let rows = Vec::from_iter(rows);
    assert!(rows.len() > 200, "found only {rows:?}");

    let early = Sim::run(0, async |rt| metrics_of_new_components(&rt));
    let mut late = BTreeSet::new();
    for (suffix, meaning) in &rows {
        let name = format!("mtaio_{suffix}");
        let is_late = if NOT_WATCHED.iter().any(|prefix| suffix.starts_with(prefix)) {
            meaning.contains("absent")
        } else {
            !early.contains(&name) && !BY_SETTINGS.contains(&name.as_str())
        };
        late.extend(is_late.then_some(name));
    }

    let all = Vec::from_iter(rows.iter().map(|(suffix, _)| format!("mtaio_{suffix}")));
    assert_eq!(exported_without_update(all), late);
}

/// Reports `names` after the bridge is built, and returns those that are exported as their kind.
fn exported_without_update(names: Vec<String>) -> BTreeSet<String> {
    let registry = Registry::new();
    let (exported, provider) = export(&registry);
    let reported = names.clone();
    let report = move |metrics: &mut Collection| {
        for name in &reported {
            if name.ends_with("_total") {
                metrics.counter(name, "Anything.", &[], 1);
            } else {
                metrics.gauge(name, "Anything.", &[], 1.0);
            }
        }
    };
    registry.register(report).unwrap();
    provider.force_flush().unwrap();

    let is_exported = |name: &String| {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        exported.get(&format!("{name}{{}}")).is_some_and(|text| text.starts_with(kind))
    };
    names.into_iter().filter(is_exported).collect()
}

/// Returns the metrics that components report before they are used.
fn metrics_of_new_components(rt: &Sim) -> BTreeSet<String> {
    let registry = Registry::new();
    let rate = Rate::per_second(1).unwrap();
    let shared = DistributedCache::<u32, String>::builder()
        .node("node", MemoryNode::new(rt, 1 << 20).unwrap())
        .namespace("users")
        .default_ttl(MINUTE);
    let policy = Policy::<Box<dyn std::error::Error + Send + Sync>>::standard(rt, UnlessPermanent);

    registry.watch_itself("registry").unwrap();
    registry.watch_runtime("runtime", rt).unwrap();
    registry.watch_policy("policy", &policy).unwrap();
    watch(
        &registry,
        LayeredCache::builder(&shared.build(rt).unwrap()).local_ttl(MINUTE).build().unwrap(),
    );
    watch(&registry, RateLimiter::new(rt, rate, 1).unwrap().stats());
    watch(&registry, WindowLimiter::new(rt, Window::Fixed(MINUTE), 1).unwrap().stats());
    watch(&registry, KeyedRateLimiter::<u32>::new(rt, rate, 1).unwrap().stats());
    watch(&registry, AdaptiveRateLimiter::<String>::new(rt).stats());
    watch(&registry, AdaptiveConcurrency::new(rt, Adaptation::new()).unwrap().stats());
    watch(&registry, RetryBudget::builder(0.5).build().unwrap().stats());
    watch(&registry, Endpoints::in_order(["first"]).build(rt).unwrap().stats());
    watch(&registry, Supervisor::new(rt, &CancellationToken::new()).stats());
    watch(&registry, RunTotals::new());
    watch(&registry, None::<Progress>); // As in the guide, until the first report.
    watch(&registry, (batch::BatcherStats::default(), FaultNodeStats::default()));
    watch(&registry, (event::EmitterStats::default(), event::BufferedStats::default()));
    watch(&registry, (event::TopicsStats::default(), event::SubscriberStats::default()));
    watch(&registry, (executor::ExecutorStats::default(), queue::QueueStats::default()));
    watch(&registry, (batch::DebouncerStats::default(), pipeline::BrokerStats::default()));
    watch(&registry, batch::BatchWriterStats::default());
    watch(&registry, (observable::ObservableStats::default(), time::TimeoutsStats::default()));
    watch(&registry, (MapStats::default(), BroadcastStats::default()));
    watch(&registry, (MonitorStats::default(), ProfilerStats::default()));
    registry.gather().families.iter().map(|family| family.name.to_string()).collect()
}

fn watch(registry: &Registry, stats: impl Stats + Clone + Send + Sync + 'static) {
    registry.watch("new", move || stats.clone()).unwrap();
}
