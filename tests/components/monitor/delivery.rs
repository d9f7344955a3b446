//! An alert whose handler fails is retried.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::event::EventEmitter;
use mtaio::monitor::{Alert, Counter, Monitor, MonitorBuilder, Registry, Rule, Severity, Signal};
use mtaio::time::timeout;
use mtaio::{GiveUp, RetryAfter, Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, on_every_runtime};

use crate::monitor::{SECOND, sim};

const MINUTE: Duration = Duration::from_mins(1);

type Error = Box<dyn std::error::Error + Send + Sync>;

/// A paging service that fails while it is down, and for alerts that contain `rejected`.
#[derive(Clone, Default)]
struct Pager(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    is_down: bool,
    rejected: Option<&'static str>,
    pages: Vec<String>,
}

impl Pager {
    fn down() -> Self {
        let pager = Self::default();
        pager.0.lock().unwrap().is_down = true;
        pager
    }

    fn recover(&self) {
        let mut state = self.0.lock().unwrap();
        state.is_down = false;
        state.rejected = None;
    }

    fn pages(&self) -> Vec<String> {
        self.0.lock().unwrap().pages.clone()
    }

    fn add_to(&self, builder: MonitorBuilder) -> MonitorBuilder {
        let pager = self.clone();
        builder.on_alert(async move |alert: &Alert| {
            let page = format!("{} {}", alert.message, alert.state.name());
            let mut state = pager.0.lock().unwrap();
            if state.is_down || state.rejected.is_some_and(|text| page.contains(text)) {
                return Err("the pager is down");
            }
            state.pages.push(page);
            Ok(())
        })
    }
}

fn builder(rt: &impl Runtime) -> MonitorBuilder {
    Monitor::builder(rt).without_system()
}

fn high(name: &str) -> Rule {
    Rule::above(name, Signal::value(name), 0.0).message(name)
}

/// Returns a monitor with one alert, whose handler gets the number of its call.
fn with_one_alert(
    rt: &impl Runtime,
    handler: impl Fn(u64) -> Result<(), Error> + Clone + Send + Sync + 'static,
) -> (Monitor, Counter) {
    let calls = Counter::new();
    let count = calls.clone();
    let monitor = builder(rt).on_alert(async move |_: &Alert| {
        count.inc();
        handler(count.get())
    });
    let monitor = monitor.build().unwrap();
    monitor.alert(Severity::Critical, "the database is down");
    (monitor, calls)
}

async fn a_shutdown_delivers_an_alert_whose_handler_failed_once<R: Runtime>(rt: R) {
    let (monitor, calls) =
        with_one_alert(&rt, |call| if call == 1 { Err("busy".into()) } else { Ok(()) });
    monitor.shutdown().await;
    monitor.delivered().await;

    let stats = monitor.stats();
    assert_eq!((calls.get(), stats.failed, stats.waiting, stats.dropped), (2, 1, 0, 0));
}

on_every_runtime!(seeds = 20; a_shutdown_delivers_an_alert_whose_handler_failed_once);

async fn only_the_handler_that_failed_is_called_again_and_in_order<R: Runtime>(rt: R) {
    let registry = Registry::new();
    let backlog = registry.gauge("backlog", "Backlog.").unwrap();
    let pager = Pager::down();
    let chat = Pager::default();
    let monitor = chat.add_to(pager.add_to(builder(&rt).registry(&registry)));
    let monitor = monitor.rule(high("backlog")).start().unwrap();

    for level in [7.0, 0.0, 7.0, 0.0] {
        backlog.set(level);
        rt.sleep(5 * MINUTE).await;
    }
    let expected = ["backlog firing", "backlog resolved"].repeat(2);
    assert_eq!(chat.pages(), expected);
    assert_eq!(monitor.stats().waiting, 4);

    pager.recover();
    rt.sleep(MINUTE).await;
    assert_eq!(pager.pages(), expected);
    assert_eq!(chat.pages(), expected);
    monitor.shutdown().await;
}

async fn other_alerts_pass_one_that_fails<R: Runtime>(rt: R) {
    let registry = Registry::new();
    let gauges = ["disk", "heap"].map(|name| registry.gauge(name, "Usage.").unwrap());
    let pager = Pager::default();
    pager.0.lock().unwrap().rejected = Some("disk firing");
    let monitor = pager.add_to(builder(&rt).registry(&registry));
    let monitor = monitor.rule(high("disk")).rule(high("heap")).start().unwrap();

    for level in [1.0, 0.0] {
        gauges.iter().for_each(|gauge| gauge.set(level));
        rt.sleep(MINUTE).await;
    }
    monitor.alert(Severity::Info, "disk firing");
    monitor.alert(Severity::Info, "note");
    rt.sleep(SECOND).await;
    assert_eq!(pager.pages(), ["heap firing", "heap resolved", "note by hand"]);

    pager.recover();
    monitor.delivered().await;
    let mut late = pager.pages().split_off(3);
    late.retain(|page| page != "disk firing by hand");
    assert_eq!(late, ["disk firing", "disk resolved"]);
    monitor.shutdown().await;
}

async fn a_retry_that_hangs_does_not_hold_up_other_handlers<R: Runtime>(rt: R) {
    let calls = Counter::new();
    let count = calls.clone();
    let monitor = builder(&rt).on_alert(async move |_: &Alert| {
        count.inc();
        if count.get() == 1 { Err::<(), _>("refused") } else { pending().await }
    });
    let chat = Pager::down();
    let monitor = chat.add_to(monitor).build().unwrap();
    monitor.alert(Severity::Critical, "first");
    rt.sleep(MINUTE).await;

    chat.recover();
    monitor.alert(Severity::Critical, "last");
    monitor.shutdown().await;
    let mut pages = chat.pages();
    pages.sort();
    assert_eq!(pages, ["first by hand", "last by hand"]);
    assert_eq!(calls.get(), 2);
}

async fn a_handler_whose_calls_time_out_gets_one_at_a_time<R: Runtime>(rt: R) {
    let outage_end = rt.now() + 5 * MINUTE;
    let [started, ended] = [(); 2].map(|()| Counter::new());
    let pages = Arc::new(Mutex::new(Vec::new()));
    let (clock, sent) = (rt.clone(), Arc::clone(&pages));
    let monitor = builder(&rt).on_alert(async move |alert: &Alert| {
        assert_eq!(started.get(), ended.get());
        started.inc();
        let delay = if clock.now() < outage_end { MINUTE } else { SECOND };
        let result = timeout(&clock, 10 * SECOND, clock.sleep(delay)).await;
        ended.inc();
        result.map(|()| sent.lock().unwrap().push(alert.message.to_string()))
    });
    let monitor = monitor.build().unwrap();

    for number in 0..10 {
        monitor.alert(Severity::Critical, number.to_string());
        rt.sleep(7 * SECOND).await;
    }
    monitor.delivered().await;
    assert_eq!((pages.lock().unwrap().len(), monitor.stats().dropped), (10, 0));
}

/// The example of `on_alert`.
#[test]
fn the_documented_handler_survives_a_call_that_hangs() {
    async fn send_page(_text: String) -> anyhow::Result<()> {
        pending().await
    }

    sim(|rt| async move {
        let monitor = builder(&rt)
            .on_alert(async move |alert: &Alert| {
                timeout(&rt, Duration::from_secs(10), send_page(alert.to_string())).await?
            })
            .start()
            .unwrap();
        monitor.alert(Severity::Critical, "the database is down");
        monitor.delivered().await;
        assert!(monitor.stats().failed > 1);
    });
}

in_virtual_time!(
    seeds = 20;
    a_retry_that_hangs_does_not_hold_up_other_handlers,
    a_handler_whose_calls_time_out_gets_one_at_a_time,
    only_the_handler_that_failed_is_called_again_and_in_order,
    other_alerts_pass_one_that_fails,
);

#[test]
fn an_alert_is_dropped_after_an_hour() {
    sim(|rt| async move {
        let start = rt.now();
        let (monitor, calls) = with_one_alert(&rt, |_| Err("down".into()));
        monitor.delivered().await;

        assert!((59 * MINUTE..=60 * MINUTE).contains(&(rt.now() - start)));
        assert!(calls.get() < 300, "{calls:?}");
        let stats = monitor.stats();
        assert_eq!((stats.failed, stats.waiting, stats.dropped), (calls.get(), 0, 1));
    });
}

#[test]
fn a_give_up_or_a_panic_ends_the_retries() {
    for (last_call, panics) in [(1, false), (1, true), (3, false), (3, true)] {
        sim(|rt| async move {
            let (monitor, calls) = with_one_alert(&rt, move |call| {
                if call != last_call {
                    return Err("down".into());
                }
                assert!(!panics, "on purpose");
                Err(GiveUp::new("too long").into())
            });
            monitor.delivered().await;

            let stats = monitor.stats();
            assert_eq!((calls.get(), stats.failed, stats.dropped), (last_call, last_call, 1));
        });
    }
}

#[test]
fn a_retry_waits_for_a_retry_after() {
    sim(|rt| async move {
        let start = rt.now();
        let (monitor, calls) = with_one_alert(&rt, |call| match call {
            1 => Err(RetryAfter::new(5 * MINUTE, "throttled").into()),
            _ => Ok(()),
        });
        monitor.delivered().await;
        assert_eq!((calls.get(), rt.now() - start), (2, 5 * MINUTE));
    });
}

#[test]
fn a_handler_keeps_only_its_latest_alerts() {
    sim(|rt| async move {
        let pager = Pager::down();
        let monitor = pager.add_to(builder(&rt)).build().unwrap();
        for number in 0..1_100 {
            monitor.alert(Severity::Info, format!("{number:04}"));
            rt.sleep(SECOND / 1_000).await;
        }
        assert_eq!((monitor.stats().waiting, monitor.stats().dropped), (1_024, 76));

        pager.recover();
        monitor.delivered().await;
        let pages = pager.pages();
        assert_eq!((pages.len(), &**pages.iter().min().unwrap()), (1_024, "0076 by hand"));
    });
}

#[test]
fn repeats_do_not_pile_up_and_outlast_a_long_outage() {
    sim(|rt| async move {
        let registry = Registry::new();
        registry.gauge("backlog", "Backlog.").unwrap().set(1.0);
        let pager = Pager::down();
        let rule = high("backlog").repeat_every(MINUTE);
        let monitor = pager.add_to(builder(&rt).registry(&registry)).rule(rule).start().unwrap();
        rt.sleep(90 * MINUTE + 5 * SECOND).await;

        pager.recover();
        monitor.shutdown().await;
        assert_eq!(pager.pages(), ["backlog firing"]);
        assert_eq!(monitor.stats().dropped, 0);
    });
}

#[test]
fn a_shutdown_retries_immediately_and_does_not_wait_for_the_end_of_an_outage() {
    sim(|rt| async move {
        let pager = Pager::down();
        let monitor = pager.add_to(builder(&rt)).start().unwrap();
        monitor.alert(Severity::Critical, "disk");
        rt.sleep(10 * MINUTE).await;

        let start = rt.now();
        monitor.shutdown().await;
        assert_eq!((rt.now() - start, monitor.stats().waiting), (5 * SECOND, 1));

        rt.sleep(10 * MINUTE).await;
        pager.recover();
        let start = rt.now();
        monitor.shutdown().await;
        assert_eq!((rt.now(), monitor.stats().waiting), (start, 0));
        assert_eq!(pager.pages(), ["disk by hand"]);
    });
}

#[test]
fn an_alert_from_a_shared_emitter_is_retried_while_the_monitor_exists() {
    sim(|rt| async move {
        let emitter = EventEmitter::new();
        let pager = Pager::down();
        let paging = pager.add_to(builder(&rt).emitter(&emitter)).build().unwrap();
        let other = builder(&rt).emitter(&emitter).build().unwrap();
        other.alert(Severity::Critical, "first");
        rt.sleep(MINUTE).await;
        pager.recover();
        rt.sleep(MINUTE).await;

        drop(paging);
        rt.sleep(SECOND).await;
        other.alert(Severity::Critical, "second");
        other.delivered().await;
        assert_eq!(pager.pages(), ["first by hand", "second by hand"]);
    });
}
