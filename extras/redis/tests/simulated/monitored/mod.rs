//! The live page of one service with every watched component is right through a healthy start,
//! each kind of outage, and the recovery.
//!
//! The service works in rounds. Each component has a function that drives it, and that counts what
//! its callers and handlers saw in a [`Tally`]. Every figure on the page must equal the tally's, or
//! be zero if the tally has none. To add a component, add its function to [`work`], and its outage
//! to [`OUTAGES`].

mod caches;
mod calls;
mod limits;
mod shared;
mod tally;
mod tasks;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, select, select_all};
use mtaio::monitor::{Monitor, Page, Registry, Rule, Signal, Stats};
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_sim::net::{Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_test::ms;
use serde_json::Value;

use self::tally::{Figures, Tally, series};
use crate::common::rounds;

const ROUND: Duration = Duration::from_secs(2);

/// Small enough that the keys that have come and gone fill it.
const MAX_SERIES: usize = 600;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    SupplierFails,
    SupplierHangs,
    EndpointDown,
    OriginDown,
    CacheNodeDown,
    Overload,
    ConsumersStall,
    HandlersFail,
    RuntimeBlocked,
    RedisDown,
    NewHostDown,
}

/// Each outage, and exactly the components that it must list.
const OUTAGES: [(Outage, &[&str]); 11] = [
    (Outage::SupplierFails, &["payments"]),
    (Outage::SupplierHangs, &["payments", "lookups"]),
    (Outage::EndpointDown, &["search"]),
    (Outage::OriginDown, &["prices", "users"]),
    (Outage::CacheNodeDown, &["sessions"]),
    (Outage::Overload, &["exports", "renders", "crawls"]),
    (Outage::ConsumersStall, &["outbox", "news", "ticks"]),
    (
        Outage::HandlersFail,
        &["uploads", "background", "events", "audit", "import", "mail", "orders"],
    ),
    (Outage::RuntimeBlocked, &["workers"]),
    (Outage::RedisDown, &["redis", "users", "quota", "leader", "mail", "orders"]),
    // Last, so that the history is full by then.
    (Outage::NewHostDown, &["hosts"]),
];

/// The metric whose growth each counted problem shows.
const EVENTS: [(&str, &str); 23] = [
    ("rejects calls", "policy_limited_total"),
    ("gives up on calls", "policy_gave_up_total"),
    ("has calls that time out", "policy_timed_out_total"),
    ("has calls that time out", "timeouts_elapsed_total"),
    ("is exhausted: failed calls are not retried", "retry_budget_refused_total"),
    ("fails to load values", "cache_load_failures_total"),
    ("returns expired values", "cache_stale_total"),
    (
        "fails reads and writes because nodes reject them or don't respond",
        "shared_cache_quorums_missed_total",
    ),
    ("has nodes that miss writes", "shared_cache_writes_missed_total"),
    ("rejects callers, as too many wait", "concurrency_limit_turned_away_total"),
    ("has callers that time out waiting", "concurrency_limit_elapsed_total"),
    ("drops items, as it is full", "queue_dropped_total"),
    ("misses messages because its buffer is full", "subscriber_missed_total"),
    ("misses items because its buffer is full", "broadcast_missed_total"),
    ("has tasks that fail", "executor_errors_total"),
    ("has tasks that panic", "executor_panics_total"),
    ("had to be restarted", "supervisor_restarts_total"),
    ("has handlers that fail", "emitter_failed_total"),
    ("has a handler that fails", "batch_listener_failed_total"),
    ("skips items after errors", "pipeline_stage_errors_total"),
    ("is using its fallback", "shared_limit_fallback_total"),
    ("loses its lease", "lease_lost_total"),
    (
        "has to revalidate its values because an invalidation connection was lost",
        "near_cache_losses_total",
    ),
];

struct Service {
    rt: Sim,
    net: Net,
    redis: Redis,
    registry: Registry,
    tally: Tally,
    outage: Cell<Option<Outage>>,
}

impl Service {
    fn watch<C, S>(&self, name: &str, component: &C, stats: fn(&C) -> S)
    where
        C: Clone + Send + Sync + 'static,
        S: Stats + 'static,
    {
        let component = component.clone();
        self.registry.watch(name, move || stats(&component)).unwrap();
    }

    /// Waits for the next round, and returns its number.
    async fn round(&self) -> u32 {
        let next = self.next_round();
        self.rt.sleep_until(Instant::ZERO + ROUND * next).await;
        next
    }

    /// A moment after the page is read and the next outage is chosen, and before the next round.
    fn end_of_round(&self) -> Instant {
        Instant::ZERO + ROUND * self.next_round() - ms(100)
    }

    fn next_round(&self) -> u32 {
        ((self.rt.now() - Instant::ZERO).as_secs() / ROUND.as_secs()) as u32 + 1
    }

    fn has(&self, outage: Outage) -> bool {
        self.outage.get() == Some(outage)
    }
}

/// Drives all components. It never returns.
async fn work(service: &Service) {
    select_all([
        calls::payments(service).boxed_local(),
        calls::hosts(service).boxed_local(),
        calls::search(service).boxed_local(),
        calls::lookups(service).boxed_local(),
        caches::prices(service).boxed_local(),
        caches::sessions(service).boxed_local(),
        caches::users(service).boxed_local(),
        limits::rates(service).boxed_local(),
        limits::permits(service).boxed_local(),
        tasks::executor(service).boxed_local(),
        tasks::supervisor(service).boxed_local(),
        tasks::events(service).boxed_local(),
        tasks::buffers(service).boxed_local(),
        tasks::import(service).boxed_local(),
        tasks::runtime(service).boxed_local(),
        shared::server(service).boxed_local(),
        shared::quota(service).boxed_local(),
        shared::leader(service).boxed_local(),
        shared::jobs(service).boxed_local(),
        shared::stream(service).boxed_local(),
    ])
    .await;
}

/// Reads the page like an operator, and notes what is wrong with it.
struct Observer<'a> {
    service: &'a Service,
    page: Page,
    faults: Vec<String>,
}

impl Observer<'_> {
    /// Lets some rounds pass, and checks the page once the last one's work is done.
    async fn check_after(&mut self, rounds: u32, step: &str, components: &[&str]) {
        let before = self.service.tally.figures();
        for _ in 0..rounds {
            self.service.round().await;
        }
        self.service.rt.sleep(ROUND - ms(110)).await;

        let page: Value = serde_json::from_str(&self.page.json()).unwrap();
        let mut faults = self.service.tally.compare(&page["metrics"]);
        let problems = page["problems"].as_array().unwrap();
        faults.extend(problems.iter().filter_map(|it| self.check_events(it, &before)));

        let listed = problems.iter().map(|it| it["labels"]["name"].as_str().unwrap());
        if listed.collect::<BTreeSet<_>>() != components.iter().copied().collect() {
            let problems: Vec<_> = self.page.problems().iter().map(ToString::to_string).collect();
            faults.push(format!("expected problems of {components:?}, found {problems:?}"));
        }

        let alerts = page["alerts"].as_array().unwrap();
        let firing = alerts.iter().filter(|it| it["state"] == "firing").count();
        if firing != usize::from(self.service.has(Outage::NewHostDown)) {
            faults.push(format!("{firing} alerts are firing"));
        }
        self.faults.extend(faults.iter().map(|fault| format!("{step}: {fault}")));
    }

    /// A counted problem must show the events of this outage, and not those of earlier ones.
    fn check_events(&self, problem: &Value, before: &Figures) -> Option<String> {
        let shown = problem["events"].as_f64()?;
        let metrics = EVENTS.iter().filter(|(text, _)| problem["text"] == *text);
        let metrics: Vec<_> = metrics.map(|(_, it)| series(it, &problem["labels"])).collect();
        let sum = |figures: &Figures| -> f64 {
            let figures = figures.iter();
            let own = figures.filter(|(name, _)| metrics.iter().any(|it| name.starts_with(it)));
            own.map(|(_, value)| value).sum()
        };

        let counted = sum(&self.service.tally.figures()) - sum(before);
        let is_wrong = !metrics.is_empty() && (shown - counted).abs() > 0.5;
        is_wrong.then(|| format!("counted {counted} events of {problem}"))
    }
}

async fn observe(service: &Service) -> Vec<String> {
    let opened = Signal::increase("mtaio_breaker_opened_total", 30 * ROUND).having("name", "hosts");
    let builder = Monitor::builder(&service.rt).registry(&service.registry).without_system();
    let builder = builder.keep(360, MAX_SERIES).rule(Rule::above("host_down", opened, 0.0));
    let monitor = builder.start().unwrap();
    let page = Page::new(&service.rt, "shop", &service.registry).monitor(&monitor);
    let mut observer = Observer { service, page, faults: Vec::new() };

    for rounds in [1, 1, 20] {
        observer.check_after(rounds, "healthy start", &[]).await;
    }
    for (outage, components) in OUTAGES {
        service.outage.set(Some(outage));
        observer.check_after(12, &format!("{outage:?}"), components).await;
        service.outage.set(None);
        observer.check_after(50, &format!("after {outage:?}"), &[]).await;
    }

    let stats = monitor.stats();
    assert_eq!((stats.series, stats.refused, stats.episodes), (MAX_SERIES, 0, 1));
    observer.faults
}

#[test]
fn the_page_shows_what_happened_in_each_outage() {
    for seed in 0..rounds(1).min(5) {
        let faults = Sim::run(seed, async |rt| {
            let net = Net::new(&rt);
            net.set_all_links(Link::new().latency(ms(1)));
            let registry = Registry::new();
            let tally = Tally::default();
            let redis = Redis::new(&rt);
            let service = Service { rt, net, redis, registry, tally, outage: Cell::new(None) };

            let faults = match select(pin!(work(&service)), pin!(observe(&service))).await {
                Either::Left(_) => panic!("the service should keep running"),
                Either::Right((faults, _)) => faults,
            };
            // The lease is released in the background.
            service.rt.sleep(ROUND).await;
            faults
        });
        assert!(faults.is_empty(), "seed {seed}:\n{}", faults.join("\n"));
    }
}
