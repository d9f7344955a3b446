//! A service in which everything goes wrong at the same time, and then recovers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::stream;
use mtaio::cache::{DistributedCache, FaultNode, Link, MemoryNode, NodeFaults};
use mtaio::event::EventEmitter;
use mtaio::keyed::PerKey;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::monitor::{
    HistogramOptions, Monitor, Page, PolicyCounts, Registry, Rule, RunTotals, Severity, Signal,
};
use mtaio::pipeline::pipeline;
use mtaio::policy::{Attempt, CircuitBreaker, Policy, Retry};
use mtaio::queue::{Overflow, Queue};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, RuntimeExt, TaskExecutor, TtlCache};
use mtaio_sim::Sim;
use mtaio_test::browser::Browser;
use mtaio_test::ms;

use super::attention::entries;
use super::open_saved;

/// The expected problems: a component's names, and what is wrong with it.
const TROUBLES: [&str; 13] = [
    "customers acme is open and rejects calls",
    "sessions redis-2 doesn't answer",
    "exports rejects callers, as too many wait: 2",
    "mails drops items, as it is full: 3",
    "payments gives up on calls: 1",
    "background mail sender is down after a failure",
    "sessions has nodes that miss writes: 100",
    "payments has calls that time out: 2",
    "import has dead letters: 40",
    "uploads has tasks that panic: 1",
    "orders has handlers that fail: 1",
    "prices fails to load values: 1",
    "background mail sender had to be restarted: 1",
];

/// How the page words them, and a failing route: a component's name, and the start of a sentence.
const SENTENCES: [(&str, &str); 14] = [
    ("customers", "The breaker for “acme” has been open for"),
    ("sessions", "Node “redis-2” has been unresponsive for"),
    ("exports", "The limiter rejected 2 callers in the last"),
    ("mails", "The queue dropped 3 items in the last"),
    ("payments", "The policy gave up on 1 call in the last"),
    ("background", "Task “mail sender” is down after a failure."),
    ("sessions", "The cache had 100 writes miss a node in the last"),
    ("payments", "The policy had 2 calls time out in the last"),
    ("import", "The pipeline dead-lettered 40 items in the last"),
    ("uploads", "The task group had 1 task panic in the last"),
    ("orders", "The emitter had 1 handler call fail in the last"),
    ("prices", "The cache failed to load 1 value in the last"),
    ("background", "Task “mail sender” was restarted once."),
    ("/cart", "40 % of the requests are failing."),
];

const MINUTE: Duration = Duration::from_mins(1);

/// The page of a service, and its problems as text, in trouble and afterwards.
struct Seen {
    html: String,
    troubles: Vec<String>,
    afterwards: Vec<String>,
    healthy_html: String,
}

struct Order;

impl mtaio::event::Event for Order {
    const NAME: &'static str = "order";
}

async fn run(rt: Sim) -> Seen {
    let registry = Registry::new();
    let price = registry.gauge("app_price", "The highest price.").unwrap();
    let rule = Rule::above("מחיר", Signal::value("app_price"), 100.0);
    let rule = rule.severity(Severity::Critical).message("a price is too high");
    let monitor = Monitor::builder(&rt).registry(&registry).without_system().rule(rule);
    let monitor = monitor.build().unwrap();
    let page = Page::new(&rt, "shop", &registry).monitor(&monitor);
    monitor.start();

    let customers = PerKey::<String, _>::builder(&rt)
        .build(|rt, _| CircuitBreaker::builder(rt).open_for(MINUTE * 5).build())
        .unwrap();
    registry.watch_per_key("customers", &customers, CircuitBreaker::stats).unwrap();

    let node = || MemoryNode::new(&rt, 1 << 20).unwrap();
    let second = FaultNode::new(&rt, node(), NodeFaults::new()).unwrap();
    let sessions =
        DistributedCache::<u32, u32>::builder().namespace("mtaio").node("redis-1", node());
    let sessions = sessions.node("redis-2", second.clone()).node("redis-3", node()).replication(3);
    let sessions = sessions.build(&rt).unwrap();
    let watched = sessions.clone();
    registry.watch("sessions", move || watched.clone()).unwrap();

    let mails = Arc::new(Queue::new(Overflow::DropOldest(5)).unwrap());
    let watched = Arc::clone(&mails);
    registry.watch("mails", move || watched.stats()).unwrap();

    let exports = ConcurrencyLimiter::new(&rt, 1).unwrap().max_waiting(0);
    let watched = exports.clone();
    registry.watch("exports", move || watched.stats()).unwrap();

    let stop = CancellationToken::new();
    let background = Arc::new(Supervisor::new(&rt, &stop));
    let (watched, is_broken) = (Arc::downgrade(&background), Arc::new(AtomicBool::new(false)));
    registry.watch("background", move || watched.upgrade().map(|it| it.stats())).unwrap();
    let (clock, broken) = (rt.clone(), Arc::clone(&is_broken));
    background.try_spawn("mail sender", move || {
        let (clock, broken) = (clock.clone(), Arc::clone(&broken));
        async move {
            while !broken.swap(false, Ordering::Relaxed) {
                clock.sleep(ms(10)).await;
            }
            Err::<(), _>("connection reset")
        }
    });

    let imports = RunTotals::new();
    let watched = imports.clone();
    registry.watch("import", move || watched.clone()).unwrap();
    let import = pipeline::<String>()
        .then(async |row: u32| if row < 40 { Err("no number".to_owned()) } else { Ok(row) })
        .try_dead_letter(async |_letter| Ok::<_, String>(()), |_| true)
        .build()
        .unwrap();

    let counts = PolicyCounts::new();
    let watched = counts.clone();
    registry.watch("payments", move || watched.clone()).unwrap();
    let retry = Retry::exponential(ms(1)).max_attempts(2).any_error().build().unwrap();
    let payments =
        Policy::builder(&rt).listener(counts).retry(retry).timeout(ms(100)).build().unwrap();

    let uploads = TaskExecutor::new(&rt);
    let watched = uploads.clone();
    registry.watch("uploads", move || watched.stats()).unwrap();

    let orders = EventEmitter::new();
    let watched = orders.clone();
    registry.watch("orders", move || watched.stats()).unwrap();
    let _listener = orders.on(async |_: &Order| Err::<(), _>("out of stock"));

    let prices = Arc::new(TtlCache::<u32, u32>::new(&rt, 100).unwrap());
    let watched = Arc::clone(&prices);
    registry.watch("prices", move || watched.stats()).unwrap();

    // As `MetricsLayer::opentelemetry` counts requests.
    let labels = ["http_route", "http_response_status_code", "error_type"];
    let requests = registry.histograms(
        "http_server_request_duration_seconds",
        "Time until the head of the response.",
        labels,
        &HistogramOptions::new(),
    );
    let requests = requests.unwrap();
    let answered = requests.with(["/cart", "200", ""]);

    rt.sleep(MINUTE * 3).await;
    answered.record_many(0.1, 60);
    assert_eq!(texts(&page), [""; 0]);
    let healthy_html = page.html();

    price.set(120.0);
    requests.with(["/cart", "503", "503"]).record_many(0.1, 30);
    requests.with(["/cart", "", "_OTHER"]).record_many(0.1, 10);
    let acme = customers.get("acme").unwrap();
    for _ in 0..30 {
        let _ = acme.run(async { Err::<(), _>("503") }).await;
    }
    second.set_link(Link::Down);
    for key in 0..99 {
        sessions.insert(&key, &key).await.unwrap();
    }
    (0..8).for_each(|mail| _ = mails.try_put(mail));
    let permit = exports.acquire().await.unwrap();
    assert!(exports.acquire().await.is_err() && exports.acquire().await.is_err());
    imports.add(&import.run(&rt, stream::iter(0..1_000)).await);
    let slow = payments.run(async |_: Attempt| {
        rt.sleep(MINUTE).await;
        Ok::<_, mtaio::Error>(())
    });
    assert!(slow.await.is_err());
    let _: Result<(), _> = uploads.run(async { panic!("no such file") }).await;
    orders.emit(Order).await;
    let _ = prices.get_or_load(&1, || async { Err::<u32, _>("no price") }).await;
    rt.sleep(Duration::from_secs(20)).await;
    is_broken.store(true, Ordering::Relaxed);
    // A node is listed while it gets no calls, which is for a second after the last failure.
    sessions.insert(&99, &99).await.unwrap();
    rt.sleep(ms(50)).await;
    let (troubles, html) = (texts(&page), page.html());

    price.set(80.0);
    second.set_link(Link::Up);
    drop(permit);
    acme.reset();
    rt.sleep(Duration::from_secs(5)).await;
    for key in 0..100 {
        sessions.insert(&key, &key).await.unwrap();
    }
    imports.add(&import.run(&rt, stream::iter(40..50)).await);
    rt.sleep(MINUTE * 2).await;
    let afterwards = texts(&page);
    monitor.shutdown().await;
    stop.cancel();
    Seen { html, troubles, afterwards, healthy_html }
}

fn texts(page: &Page) -> Vec<String> {
    page.problems().iter().map(ToString::to_string).collect()
}

#[test]
fn a_problem_is_listed_until_it_ends() {
    let seen = Sim::run(0, run);
    let is_seen = |trouble: &&str| seen.troubles.iter().any(|text| text == trouble);
    let missing: Vec<_> = TROUBLES.iter().filter(|trouble| !is_seen(trouble)).collect();
    assert!(missing.is_empty(), "{missing:#?} of {:#?}", seen.troubles);
    assert_eq!(seen.troubles.len(), TROUBLES.len(), "{:#?}", seen.troubles);
    assert_eq!(seen.afterwards, [""; 0]);
}

/// The same in a browser.
pub fn it_is_listed(browser: &mut Browser) {
    let seen = Sim::run(0, run);
    open_saved(browser, "healthy", &seen.healthy_html);
    assert!(browser.text("#attention").contains("Nothing at the moment"));
    // A task that has not started yet is not down.
    let trend = browser.evaluate("document.querySelector('.tasks .trend').ariaLabel");
    assert_eq!(trend, "in trouble for 0 % of the time");

    open_saved(browser, "trouble", &seen.html);
    let entries = entries(browser);
    for (name, start) in SENTENCES {
        let own: Vec<_> = entries.iter().filter(|entry| entry.0 == name).collect();
        let is_listed =
            matches!(own[..], [(_, texts)] if texts.iter().any(|text| text.starts_with(start)));
        assert!(is_listed, "expected one entry with `{start}` in {entries:#?}");
    }
    let text = browser.text("#attention");
    assert!(
        text.contains("a price is too high") && !text.contains("Nothing at the moment"),
        "{text}"
    );
}
