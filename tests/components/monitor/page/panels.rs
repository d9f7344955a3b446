//! Every built-in component has a panel with the right figures.

use std::time::Duration;

use futures::FutureExt;
use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio::event::{Event, EventEmitter};
use mtaio::monitor::{Collection, HistogramOptions, Page, Registry};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;
use mtaio_tokio::Tokio;
use serde_json::{Value as Json, json};

use super::open_saved;

const SECOND: Duration = Duration::from_secs(1);

/// The cells of the first row of a section, by the titles of their columns.
fn first_row(browser: &mut Browser, section: &str) -> Json {
    browser.evaluate(&format!(
        "Object.fromEntries([...document.querySelector('.{section} tbody tr').cells].map((cell, at) =>
            [document.querySelectorAll('.{section} thead th')[at].textContent, cell.textContent]))"
    ))
}

fn has_other_metrics(browser: &mut Browser) -> bool {
    browser.evaluate("document.querySelector('.metrics').hidden") == false
}

struct Order(u32);

impl Event for Order {
    const NAME: &'static str = "order";
}

pub(super) fn emitters_and_near_caches_are_shown(browser: &mut Browser) {
    let (html, near) = Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);

        let orders = EventEmitter::new();
        let watched = orders.clone();
        registry.watch("orders", move || watched.stats()).unwrap();
        let _all = orders.on(async |_: &Order| {});
        let _some = orders.on(async |order: &Order| (order.0 >= 3).then_some(()).ok_or("sold out"));

        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let shared = |node| {
            DistributedCache::<u32, u32>::builder().namespace("mtaio").node("a", node).build(&rt)
        };
        let client = node.client();
        let remote = shared(client.clone()).unwrap();
        let users = LayeredCache::builder(&remote);
        let users = users.invalidations(client.invalidations(100).unwrap()).build().unwrap();
        let watched = users.clone();
        registry.watch("users", move || watched.clone()).unwrap();
        let other_instance = shared(node.client()).unwrap();

        for number in 0..10 {
            orders.emit(Order(number)).await;
            users.get(&1).await.unwrap();
            other_instance.insert(&1, &number).await.unwrap();
            rt.sleep(SECOND).await;
        }
        (page.html(), users.stats())
    });
    open_saved(browser, "emitters", &html);

    let row = first_row(browser, "emitters");
    let cells = ["Emitted", "Handled", "Failed", "Listeners"].map(|title| &row[title]);
    assert_eq!(cells, ["1/s", "2/s", "3", "2"], "{row}");

    let row = first_row(browser, "near-caches");
    assert!(near.invalidations > 0);
    assert_eq!(row["Invalidations"], format!("{}/s", near.invalidations as f64 / 10.0));
    assert_eq!(row["Disconnects"], near.losses.to_string());
    assert!(!has_other_metrics(browser));
}

/// These components describe their own `Section`.
const DESCRIBED: [&str; 10] = [
    "batch_writer_",
    "broker_",
    "cache_node_",
    "debouncer_",
    "endpoint_",
    "jobs_",
    "redis_",
    "shared_cache_",
    "shared_limit_",
    "stream_",
];

/// The names in the first column of the reference's tables.
fn documented_metrics() -> impl Iterator<Item = &'static str> {
    let rows = include_str!("../../../../docs/reference/metrics.md").lines();
    let cells = rows.filter_map(|row| row.strip_prefix("| `")?.split_once("` |"));
    cells.flat_map(|(names, _)| names.split("`, `"))
}

pub(super) fn no_built_in_metric_is_among_the_others(browser: &mut Browser) {
    let report = |metrics: &mut Collection| {
        let is_described = |name: &str| {
            let name = name.trim_start_matches("mtaio_");
            DESCRIBED.iter().any(|prefix| name.starts_with(prefix))
        };
        for name in documented_metrics().filter(|name| !is_described(name)) {
            if name.ends_with("_total") {
                metrics.counter(name, "Anything.", &[("name", "it")], 1);
            } else {
                metrics.gauge(name, "Anything.", &[("name", "it")], 1.0);
            }
        }
    };
    let html = Sim::run(0, async |rt| {
        let registry = Registry::new();
        registry.register(report).unwrap();
        let page = Page::new(&rt, "shop", &registry);
        rt.sleep(SECOND).await;
        page.html()
    });
    open_saved(browser, "all", &html);
    assert!(!has_other_metrics(browser), "{}", browser.text(".metrics"));

    // A misspelled metric would leave a cell empty. These panels need labels or histograms, and a
    // keyed limiter has no count of waiting callers.
    let incomplete = browser.evaluate(
        "[...document.querySelectorAll('section:has(td)')]
            .filter(section => [...section.querySelectorAll('td')].some(cell => cell.textContent.includes('–')))
            .map(section => section.classList[0])",
    );
    assert_eq!(incomplete, json!(["requests", "runtimes", "breakers", "limits", "pipelines"]));
}

pub(super) fn job_latencies_are_not_requests(browser: &mut Browser) {
    let html = Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        for name in ["mtaio_jobs_wait_seconds", "mtaio_jobs_run_seconds"] {
            registry.histogram(name, "Anything.").unwrap().record(2.0);
        }
        rt.sleep(SECOND).await;
        page.html()
    });
    open_saved(browser, "job-latencies", &html);
    assert_eq!(first_row(browser, "job-latencies")["p50"], "2 s");
    assert_eq!(browser.text("#tiles"), "");
}

pub(super) fn response_bodies_have_their_own_row_and_tile(browser: &mut Browser) {
    let html = Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let options = HistogramOptions::new();
        let seconds = registry.histograms("http_server_body_seconds", "Time.", ["route"], &options);
        seconds.unwrap().with(["/chat"]).record(2.0);
        registry.gauge("http_server_requests_in_flight", "Requests.").unwrap().set(3.0);
        registry.gauge("http_server_bodies_in_flight", "Bodies.").unwrap().set(40.0);
        rt.sleep(SECOND).await;
        page.html()
    });
    open_saved(browser, "bodies", &html);

    let row = first_row(browser, "requests");
    assert_eq!(row["p50"], "2 s");
    assert!(row.to_string().contains("HTTP body") && row.to_string().contains("/chat"), "{row}");
    let tiles = browser
        .evaluate("[...document.querySelectorAll('#tiles > div')].map(it => it.textContent)");
    assert_eq!(tiles, json!(["Requests1/s", "In flight3", "Open bodies40"]));
}

/// Saves the page of a runtime that alternately runs and is blocked, for these numbers of seconds.
fn page_of_a_runtime(phases: &[u32]) -> String {
    let mut threads = tokio::runtime::Builder::new_current_thread();
    threads.enable_all().start_paused(true).build().unwrap().block_on(async {
        let rt = Tokio::current().unwrap();
        let registry = Registry::new();
        registry.watch_runtime("main", &rt).unwrap();
        for (index, seconds) in phases.iter().enumerate() {
            if index % 2 == 0 {
                rt.sleep(SECOND * *seconds).await;
            } else {
                // Doesn't yield, so the probe stays overdue.
                tokio::time::advance(SECOND * *seconds).now_or_never();
            }
        }
        Page::new(&rt, "shop", &registry).html()
    })
}

pub(super) fn the_share_of_time_blocked_is_shown(browser: &mut Browser) {
    // The probe misses up to 50 ms of a stall, and its window covers 60 to 70 s.
    let cases: [(&[u32], _); 6] = [
        (&[6], 0..=0),
        (&[1, 3, 2], 48..=50),
        // The last stall is not over.
        (&[3, 1, 1, 5], 58..=60),
        (&[100, 30, 10], 42..=50),
        (&[1, 600, 45], 25..=36),
        (&[1, 30, 100], 0..=0),
    ];
    for (phases, expected) in cases {
        open_saved(browser, "blocked", &page_of_a_runtime(phases));
        let row = first_row(browser, "runtimes");
        let shown = row["Time blocked"].as_str().unwrap();
        let percent: u32 = shown.trim_end_matches(" %").parse().unwrap();
        assert!(expected.contains(&percent), "{phases:?}: {shown}");
        assert!(browser.text("#tiles").contains(&format!("Time blocked\n{shown}")));
    }
}
