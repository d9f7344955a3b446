//! Warnings of a monitor that can't read the system, or takes no readings.

use std::pin::pin;
use std::sync::{Arc, Barrier, Mutex};
use std::thread::{self, JoinHandle};

use futures::FutureExt;
use mtaio::monitor::{Monitor, MonitorBuilder, Rule, Signal, System};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::log::set_subscriber;
use mtaio_test::{Hooked, Hooks, Host, TokioPaused};

use super::{event_lines, logged, recorder};
use crate::full_pool::Pool;
use crate::monitor::SECOND;
use crate::unreadable::source;

const OVERDUE: &str = "WARN [] a reading is overdue, so no rule is evaluated: ";

#[test]
fn a_rule_that_cannot_read_the_system_warns_once_an_hour() {
    let (lines, _) = logged(async |rt: Sim| {
        let rule = |name: &str| Rule::above(name, Signal::value(name), 99.0);
        let start = |builder: MonitorBuilder| {
            builder.rule(rule("system_load1")).rule(rule("process_steps")).start().unwrap()
        };
        let flapping = source(&rt, 0, |second| second % 30 != 0);
        let _flapping = start(Monitor::builder(&rt).system(flapping));
        let _without_source = start(Monitor::builder(&rt).without_system());
        rt.sleep(SECOND * 4_000).await;
    });

    let warning = "WARN [] a rule can't read the system, so it misses new incidents, and its alerts \
        keep firing for up to an hour rule=\"system_load1\" \
        error=\"`load` is unavailable: too many open files\"";
    let lines = Vec::from_iter(lines.iter().filter(|line| !line.contains("unknown_metric")));
    assert_eq!(lines, [warning; 2]);
}

/// Returns the waits that are logged if the pool is full for each of these numbers of seconds.
fn waits_for_a_thread(interval: u32, outages: &[u32]) -> Vec<String> {
    let (lines, _) = logged(async |rt: Sim| {
        let rt = Pool::on(&rt);
        rt.hooks.fill();
        let monitor = Monitor::builder(&rt).without_system().interval(SECOND * interval);
        let monitor = monitor.start().unwrap();
        for seconds in outages {
            rt.hooks.fill();
            rt.sleep(SECOND * *seconds).await;
            rt.hooks.free();
        }
        rt.sleep(SECOND * 200).await;
        monitor.shutdown().await;
    });
    let prefix = format!("{OVERDUE}the blocking pool is full waited=");
    lines.iter().map(|line| line.trim_prefix(&prefix).to_owned()).collect()
}

#[test]
fn a_full_pool_is_logged_after_three_intervals_and_at_least_30_seconds() {
    assert_eq!(waits_for_a_thread(1, &[29]), [""; 0]);
    assert_eq!(waits_for_a_thread(1, &[31]), ["30s"]);
    assert_eq!(waits_for_a_thread(60, &[179]), [""; 0]);
    assert_eq!(waits_for_a_thread(60, &[181]), ["180s"]);
}

#[test]
fn overdue_readings_are_logged_at_most_once_a_minute() {
    assert_eq!(waits_for_a_thread(10, &[200]), ["30s", "90s", "150s"]);
    // The second of these readings is overdue from 65 s to 70 s, and the third from 100 s.
    assert_eq!(waits_for_a_thread(1, &[35, 35, 35]), ["30s", "30s"]);
}

/// Runs a blocking function on a real thread, and waits until that has reached the barrier.
#[derive(Clone)]
struct OwnThread {
    barrier: Arc<Barrier>,
    thread: Arc<Mutex<Option<JoinHandle<()>>>>,
}

impl Hooks for OwnThread {
    fn spawn_blocking(&self, _: &impl Runtime, job: Box<dyn FnOnce() + Send>) {
        *self.thread.lock().unwrap() = Some(thread::spawn(job));
        self.barrier.wait();
    }
}

#[test]
fn a_hung_source_is_logged_and_shutdown_waits_for_it() {
    let log = recorder();
    let _guard = set_subscriber(log.clone());
    TokioPaused::run(async |rt| {
        let barrier = Arc::new(Barrier::new(2));
        let hooks = OwnThread { barrier: Arc::clone(&barrier), thread: Arc::default() };
        let rt = Hooked { rt, hooks };
        let hangs = move || {
            barrier.wait();
            barrier.wait();
            System::default()
        };
        let monitor = Monitor::builder(&rt).system(hangs).start().unwrap();
        rt.sleep(SECOND * 40).await;

        let mut shutdown = pin!(monitor.shutdown());
        for _ in 0..2 {
            assert_eq!(shutdown.as_mut().now_or_never(), None);
            rt.sleep(SECOND * 30).await;
        }
        rt.hooks.barrier.wait();
        rt.hooks.thread.lock().unwrap().take().unwrap().join().unwrap();
        shutdown.await;
        assert_eq!(monitor.stats().looks, 1);
    });
    let warning = format!("{OVERDUE}a collector or the system source is slow or hung");
    let lines = event_lines(&log);
    assert!(lines.len() == 2 && lines.iter().all(|line| line.starts_with(&warning)), "{lines:#?}");
}
