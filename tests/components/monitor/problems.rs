//! Problems that need attention: reported by components, and tracked across readings.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::poll;
use mtaio::cache::{DistributedCache, FaultNode, Link, MemoryNode, NodeFaults};
use mtaio::monitor::{Collection, Monitor, Page, Problem, Registry, Severity};
use mtaio::policy::{BreakerState, CircuitBreaker};
use mtaio::supervisor::{Restart, Supervisor};
use mtaio::time::{Backoff, Deadline};
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);

type Report = dyn Fn(&mut Collection) + Send;

/// A component named `mails` whose report can be replaced.
fn part(registry: &Registry) -> Arc<Mutex<Box<Report>>> {
    let report: Arc<Mutex<Box<Report>>> = Arc::new(Mutex::new(Box::new(|_: &mut Collection| {})));
    let watched = Arc::clone(&report);
    let collect = move |metrics: &mut Collection| {
        metrics.labelled("name", "mails", |metrics| {
            metrics.gauge("app_mails", "Mails.", &[], 1.0);
            watched.lock().unwrap()(metrics);
        });
    };
    registry.register(collect).unwrap();
    report
}

fn texts(page: &Page) -> Vec<String> {
    page.problems().iter().map(ToString::to_string).collect()
}

#[test]
fn a_state_is_listed_as_long_as_it_is_reported() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let report = part(&registry);
        assert_eq!(texts(&page), [""; 0]);

        rt.sleep(MINUTE).await;
        let is_down = |metrics: &mut Collection| {
            let down = Problem::new(Severity::Critical, "is unreachable").detail("no route");
            metrics.problem(down);
            metrics.problem(Problem::new(Severity::Info, "is busy").lasting(SECOND * 30));
        };
        *report.lock().unwrap() = Box::new(is_down);
        let since = rt.now();
        assert_eq!(texts(&page), ["mails is unreachable: no route"]);
        rt.sleep(SECOND * 30).await;
        assert_eq!(texts(&page), ["mails is unreachable: no route", "mails is busy"]);
        let problems = page.problems();
        assert_eq!(
            (problems[0].since(), problems[0].severity()),
            (Some(since), Severity::Critical)
        );
        assert_eq!(problems[0].labels().get("name"), Some("mails"));

        *report.lock().unwrap() = Box::new(|_: &mut Collection| {});
        assert_eq!(texts(&page), [""; 0]);
    });
}

#[test]
fn the_start_of_an_old_problem_is_unknown_unless_the_component_or_a_monitor_knows_it() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let monitor = Monitor::builder(&rt).registry(&registry).without_system().build().unwrap();
        monitor.start();
        let report = part(&registry);
        rt.sleep(MINUTE).await;
        let began = rt.now();
        *report.lock().unwrap() = Box::new(move |metrics: &mut Collection| {
            metrics.problem(Problem::new(Severity::Warning, "is open"));
            metrics.problem(Problem::new(Severity::Warning, "is late").began(began));
        });
        rt.sleep(MINUTE * 10).await;

        let since = |page: &Page| page.problems().iter().map(Problem::since).collect::<Vec<_>>();
        let alone = Page::new(&rt, "shop", &registry);
        assert_eq!(since(&alone), [None, Some(began)]);
        // The monitor has seen it at its next reading.
        let with_monitor = Page::new(&rt, "shop", &registry).monitor(&monitor);
        let open = since(&with_monitor)[0].unwrap();
        assert!(open >= began && open - began <= SECOND * 10);
        monitor.shutdown().await;
    });
}

#[test]
fn events_are_listed_until_a_minute_after_the_last_one() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let report = part(&registry);
        let lost = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&lost);
        *report.lock().unwrap() = Box::new(move |metrics: &mut Collection| {
            let lost = count.load(Ordering::Relaxed);
            metrics.problem(Problem::counted(Severity::Critical, "loses mails", lost));
        });
        assert_eq!(texts(&page), [""; 0]);

        rt.sleep(SECOND).await;
        lost.store(5, Ordering::Relaxed);
        assert_eq!(texts(&page), ["mails loses mails: 5"]);
        rt.sleep(SECOND * 50).await;
        lost.store(7, Ordering::Relaxed);
        assert_eq!(texts(&page), ["mails loses mails: 7"]);
        rt.sleep(MINUTE).await;
        assert_eq!(texts(&page), ["mails loses mails: 7"]);
        rt.sleep(SECOND).await;
        assert_eq!(texts(&page), [""; 0], "the problem should no longer be listed");

        // The next ones are counted anew, since the reading before.
        let before = rt.now();
        rt.sleep(MINUTE).await;
        lost.store(9, Ordering::Relaxed);
        let problems = page.problems();
        assert_eq!(problems[0].to_string(), "mails loses mails: 2");
        assert_eq!(problems[0].since(), Some(before));

        // A component that was replaced counts from 0.
        lost.store(1, Ordering::Relaxed);
        assert_eq!(texts(&page), ["mails loses mails: 1"]);
    });
}

#[test]
fn a_page_that_is_opened_late_lists_the_events_since_its_creation_for_a_minute() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let (page, created) = (Page::new(&rt, "shop", &registry), rt.now());
        let report = part(&registry);
        *report.lock().unwrap() = Box::new(|metrics: &mut Collection| {
            metrics.problem(Problem::counted(Severity::Critical, "loses mails", 5));
        });
        rt.sleep(MINUTE * 60).await;
        let problems = page.problems();
        assert_eq!(problems[0].to_string(), "mails loses mails: 5");
        assert_eq!(problems[0].since(), Some(created));
        rt.sleep(MINUTE + SECOND).await;
        assert_eq!(texts(&page), [""; 0]);
    });
}

#[test]
fn a_value_is_listed_while_it_rises_from_minute_to_minute() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let report = part(&registry);
        let age = Arc::new(AtomicU64::new(0));
        let read = Arc::clone(&age);
        *report.lock().unwrap() = Box::new(move |metrics: &mut Collection| {
            let age = read.load(Ordering::Relaxed) as f64;
            metrics.problem(Problem::rising(Severity::Warning, "falls behind", age).detail(age));
        });
        let wait = async |ages: &mut dyn Iterator<Item = u64>| {
            let mut listed = 0;
            for next in ages {
                age.store(next, Ordering::Relaxed);
                listed += texts(&page).len();
                rt.sleep(SECOND * 5).await;
            }
            listed
        };
        // It goes up and down, however high it is.
        assert_eq!(wait(&mut (0..200).map(|step| 1_000 + step % 9 * 50)).await, 0);
        // It rises for 10 minutes, and is listed after two or three of them.
        let listed = wait(&mut (0..120).map(|step| 2_000 + step * 5)).await;
        assert!((84..=96).contains(&listed), "{listed}");
        assert_eq!(texts(&page), ["mails falls behind: 2595"]);
        // It comes down.
        wait(&mut (0..13).map(|step| 1_500 - step)).await;
        assert_eq!(texts(&page), [""; 0]);
    });
}

#[test]
fn an_open_breaker_is_listed_while_it_rejects_calls() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let breaker = CircuitBreaker::builder(&rt).open_for(MINUTE).probes(1).build().unwrap();
        let watched = breaker.clone();
        registry.watch("payments", move || watched.stats()).unwrap();
        for _ in 0..100 {
            let _ = breaker.run(async { Err::<(), _>("503") }).await;
        }
        rt.sleep(SECOND * 59).await;
        assert_eq!(texts(&page), ["payments is open and rejects calls"]);
        assert!(breaker.stats().is_rejecting);
        rt.sleep(SECOND).await;
        assert_eq!(texts(&page), [""; 0], "a breaker that admits calls should not be listed");
        let stats = breaker.stats();
        assert_eq!((stats.state, stats.is_rejecting), (BreakerState::Open, false));

        // The only probe is under way, and then dropped.
        let mut probe = Box::pin(breaker.run(std::future::pending::<Result<(), &str>>()));
        assert!(poll!(&mut probe).is_pending());
        let stats = breaker.stats();
        assert_eq!((stats.state, stats.is_rejecting), (BreakerState::HalfOpen, true));
        let half_open = "payments is half-open: a few calls test whether the service has recovered";
        assert_eq!(texts(&page), [half_open]);
        drop(probe);
        assert!(!breaker.stats().is_rejecting);
        assert_eq!(
            texts(&page),
            [""; 0],
            "a half-open breaker without a probe should not be listed"
        );
        breaker.force_open();
        assert!(breaker.stats().is_rejecting);
    });
}

#[test]
fn a_cache_node_is_listed_while_it_gets_no_calls() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let node = FaultNode::new(&rt, node, NodeFaults::new()).unwrap();
        let cache = DistributedCache::<u32, u32>::builder()
            .namespace("mtaio")
            .node("redis-1", node.clone());
        let cache = cache.build(&rt).unwrap();
        let watched = cache.clone();
        registry.watch("sessions", move || watched.clone()).unwrap();
        node.set_link(Link::Down);
        for key in 0..100 {
            cache.insert(&key, &key).await.unwrap_err();
        }
        let is_down = |page: &Page| texts(page).iter().any(|it| it.ends_with("doesn't answer"));
        assert!(is_down(&page));
        assert_eq!(cache.stats().unreachable, 1);
        rt.sleep(SECOND * 59).await;
        assert!(is_down(&page), "a node should stay listed between rare calls");
        rt.sleep(SECOND).await;
        assert!(!is_down(&page), "an idle node should not be listed as down");
        assert_eq!(cache.stats().unreachable, 0);
    });
}

#[test]
fn a_silent_cache_node_is_listed_although_deadlines_keep_its_breaker_closed() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let node = FaultNode::new(&rt, node, NodeFaults::new()).unwrap();
        let cache = DistributedCache::<u32, u32>::builder()
            .namespace("mtaio")
            .node("redis-1", node.clone());
        let cache = cache.build(&rt).unwrap();
        let watched = cache.clone();
        registry.watch("sessions", move || watched.clone()).unwrap();
        let is_down = || texts(&page).iter().any(|it| it.ends_with("doesn't answer"));

        node.set_link(Link::Silent);
        for key in 0..20 {
            let read = Deadline::after(&rt, SECOND / 10).run(&rt, cache.get(&key)).await;
            assert!(!matches!(read, Ok(Ok(_))));
            rt.sleep(SECOND / 2).await;
        }
        assert_eq!((cache.stats().unreachable, cache.node_stats()[0].breaker.opened), (1, 0));
        assert!(is_down());

        node.set_link(Link::Up);
        rt.sleep(SECOND * 5).await;
        assert!(!is_down());
    });
}

#[test]
fn problems_with_the_same_names_are_added_up() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let report = part(&registry);
        *report.lock().unwrap() = Box::new(|metrics: &mut Collection| {
            for lost in [2, 1] {
                metrics.problem(Problem::counted(Severity::Critical, "loses mails", lost));
                metrics.problem(Problem::new(Severity::Warning, "is late"));
            }
        });
        assert_eq!(texts(&page), ["mails loses mails: 3", "mails is late"]);
        for _ in 0..7 {
            rt.sleep(SECOND * 10).await;
            texts(&page);
        }
        assert_eq!(texts(&page), ["mails is late"]);
    });
}

#[test]
fn supervised_tasks_are_listed_while_they_are_down_or_restarted() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let stop = CancellationToken::new();
        let restart = Restart::new().backoff(Backoff::constant(SECOND));
        let tasks = Arc::new(Supervisor::new(&rt, &stop).restart(restart).unwrap());
        let watched = Arc::clone(&tasks);
        registry.watch("jobs", move || watched.stats()).unwrap();
        for failures in [1, 2] {
            let (left, stop) = (Arc::new(AtomicU64::new(failures)), stop.clone());
            tasks.try_spawn("worker", move || {
                let (left, stop) = (Arc::clone(&left), stop.clone());
                async move {
                    if left.load(Ordering::Relaxed) > 0 {
                        left.fetch_sub(1, Ordering::Relaxed);
                        return Err("no connection");
                    }
                    stop.cancelled().await;
                    Ok(())
                }
            });
        }
        rt.sleep(SECOND / 2).await;
        let down = "jobs worker is down after a failure";
        assert_eq!(texts(&page), [down, "jobs worker had to be restarted: 2"]);
        rt.sleep(SECOND * 3).await;
        assert_eq!(texts(&page), ["jobs worker had to be restarted: 3"]);
        let text = registry.render();
        let series =
            |name: &str| format!("mtaio_supervisor_{name}{{name=\"jobs\",task=\"worker\"}}");
        for line in [series("running") + " 1", series("errors_total") + " 3"] {
            assert!(text.contains(&line), "{line} is missing in\n{text}");
        }
        rt.sleep(MINUTE * 2).await;
        assert_eq!(texts(&page), [""; 0]);

        // A task that was stopped is not down.
        tasks.shutdown(SECOND).await.unwrap();
        assert_eq!(texts(&page), [""; 0]);
        assert!(tasks.stats().tasks.iter().all(|task| task.has_stopped && !task.is_running));
    });
}

#[test]
fn a_task_that_is_no_longer_restarted_stays_listed() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let tasks = Arc::new(Supervisor::new(&rt, &CancellationToken::new()));
        let watched = Arc::clone(&tasks);
        registry.watch("jobs", move || watched.stats()).unwrap();
        tasks.try_spawn_once("server", async { Err("address in use") });
        rt.sleep(MINUTE).await;
        assert!(!tasks.stats().tasks[0].has_stopped);
        assert_eq!(texts(&page), ["jobs server is down after a failure"]);
    });
}

/// A client may choose a key that looks like a line of the log.
#[test]
fn a_problem_is_one_line_of_text() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let report = part(&registry);
        *report.lock().unwrap() = Box::new(|metrics: &mut Collection| {
            metrics.labelled("key", "ada\nERROR \u{1b}[2J", |metrics| {
                let text = format!("has lost {}", "a\rb");
                metrics.problem(Problem::new(Severity::Info, text).detail("c\u{2028}d"));
            });
        });
        let line = r"mails ada\nERROR \u{1b}[2J has lost a\rb: c\u{2028}d";
        assert_eq!(texts(&page), [line]);
    });
}

/// Its total is older than the known one, which doesn't mean that the component restarted.
#[test]
fn a_reading_that_was_overtaken_is_ignored() {
    let shown = mtaio_tokio::block_on(async |rt| {
        let registry = Registry::new();
        let page = Page::new(&rt, "shop", &registry);
        let lost = AtomicU64::new(5);
        let overtaking = Arc::new(Mutex::new(None));
        let next = Arc::clone(&overtaking);
        registry
            .register(move |metrics: &mut Collection| {
                let before = lost.load(Ordering::Relaxed);
                let other: Option<(Page, mtaio_tokio::Tokio)> = next.lock().unwrap().take();
                if let Some((page, rt)) = other {
                    lost.store(6, Ordering::Relaxed);
                    let began = rt.now();
                    while rt.now() == began {}
                    assert_eq!(texts(&page), ["loses mails: 6"]);
                }
                metrics.problem(Problem::counted(Severity::Critical, "loses mails", before));
            })
            .unwrap();
        *overtaking.lock().unwrap() = Some((page.clone(), rt));
        texts(&page)
    });
    assert_eq!(shown.unwrap(), ["loses mails: 6"]);
}
