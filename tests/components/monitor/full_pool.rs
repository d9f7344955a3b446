//! A monitor whose readings get no thread, because other blocking functions hang.

use std::assert_matches;
use std::mem;
use std::sync::{Arc, Mutex, mpsc};

use futures::{FutureExt, StreamExt};
use mtaio::monitor::{Monitor, Registry, Rule, Signal};
use mtaio::queue::Overflow;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Hooked, Hooks, eventually, ms};
use mtaio_tokio::Tokio;

use crate::monitor::{SECOND, monitor, sim};

type Job = Box<dyn FnOnce() + Send>;

/// A blocking pool. While it is full, it has a queue.
#[derive(Clone, Default)]
pub(crate) struct Pool(Arc<Mutex<Option<Vec<Job>>>>);

impl Pool {
    pub(crate) fn on(rt: &Sim) -> Hooked<Sim, Self> {
        Hooked { rt: rt.clone(), hooks: Self::default() }
    }

    pub(crate) fn fill(&self) {
        self.0.lock().unwrap().get_or_insert_default();
    }

    /// Runs the queued jobs, and returns their number.
    pub(crate) fn free(&self) -> usize {
        let queued = mem::take(&mut *self.0.lock().unwrap()).unwrap_or_default();
        let count = queued.len();
        queued.into_iter().for_each(|job| job());
        count
    }
}

impl Hooks for Pool {
    fn spawn_blocking(&self, rt: &impl Runtime, job: Job) {
        match &mut *self.0.lock().unwrap() {
            Some(queue) => queue.push(job),
            None => rt.spawn_blocking(job),
        }
    }
}

#[test]
fn the_last_reading_stays_current_until_the_pool_has_room() {
    sim(|rt| async move {
        let rt = Pool::on(&rt);
        let monitor = monitor(&rt, &Registry::new()).start().unwrap();
        let start = rt.now();
        rt.sleep(ms(500)).await;

        rt.hooks.fill();
        rt.sleep(SECOND * 100).await;
        assert_eq!((monitor.stats().looks, monitor.current().unwrap().at), (1, start));

        assert_eq!(rt.hooks.free(), 1, "readings shouldn't pile up");
        rt.sleep(SECOND * 5).await;
        assert_eq!(monitor.current().unwrap().at, start + SECOND * 105);
    });
}

#[test]
fn the_first_readings_after_a_stall_resolve_no_alert_for_lack_of_data() {
    sim(|rt| async move {
        let rt = Pool::on(&rt);
        let registry = Registry::new();
        registry.gauge("level", "A level.").unwrap();
        let latency = registry.histogram("latency_seconds", "Latency.").unwrap();
        let minute = SECOND * 60;
        let monitor = monitor(&rt, &registry)
            .rule(Rule::above("many", Signal::increase("latency_seconds_count", minute), 30.0))
            .rule(Rule::above("mean", Signal::mean("latency_seconds", minute), 1.0))
            .rule(Rule::above(
                "p50",
                Signal::recent_percentile("latency_seconds", 50.0, minute),
                1.0,
            ))
            .start()
            .unwrap();

        rt.sleep(ms(500)).await;
        for second in 0..400 {
            match second {
                100 => rt.hooks.fill(),
                300 => _ = rt.hooks.free(),
                _ => latency.record(5.0),
            }
            rt.sleep(SECOND).await;
        }
        assert_eq!((monitor.stats().firing, monitor.stats().episodes), (3, 3));

        rt.sleep(minute + SECOND).await;
        assert_eq!(monitor.stats().firing, 0);
    });
}

#[test]
fn shutdown_drops_a_reading_that_has_no_thread() {
    for (queued_for, delay) in [(ms(100), ms(900)), (SECOND * 2, ms(0)), (SECOND * 100, ms(0))] {
        sim(|rt| async move {
            let rt = Pool::on(&rt);
            rt.hooks.fill();
            let monitor = monitor(&rt, &Registry::new()).start().unwrap();
            rt.sleep(queued_for).await;

            let began = rt.now();
            monitor.shutdown().await;
            assert_eq!(rt.now() - began, delay);
            assert_eq!((rt.hooks.free(), monitor.stats().looks), (1, 0));

            monitor.start();
            rt.sleep(ms(500)).await;
            assert_eq!(monitor.stats().looks, 1);
        });
    }
}

#[test]
fn shutdown_keeps_a_reading_that_soon_gets_a_thread() {
    sim(|rt| async move {
        let rt = Pool::on(&rt);
        rt.hooks.fill();
        let monitor = monitor(&rt, &Registry::new()).start().unwrap();
        rt.sleep(ms(1)).await;

        futures::join!(monitor.shutdown(), rt.sleep(ms(50)).map(|()| rt.hooks.free()));
        assert_eq!(monitor.stats().looks, 1);
    });
}

#[test]
fn a_queued_reading_does_not_keep_a_dropped_monitor_alive() {
    sim(|rt| async move {
        let rt = Pool::on(&rt);
        rt.hooks.fill();
        let monitor = monitor(&rt, &Registry::new()).start().unwrap();
        let mut alerts = monitor.alerts(Overflow::DropOldest(1)).unwrap();
        rt.sleep(SECOND * 2).await;

        drop(monitor);
        rt.sleep(SECOND).await;
        assert_matches!(alerts.next().now_or_never(), Some(None), "the stream should end");
    });
}

#[test]
fn on_tokio_a_full_pool_stops_only_its_own_monitor_and_no_shutdown() {
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let tokio =
            builder.worker_threads(1).max_blocking_threads(1).enable_time().build().unwrap();
        let rt = tokio.block_on(async { Tokio::current().unwrap() });
        (tokio, rt)
    };
    let (tokio, rt) = runtime();
    let (_other_tokio, other_rt) = runtime();
    let (release, released) = mpsc::channel::<()>();
    rt.unblock(move || released.recv()).detach();

    tokio.block_on(async {
        let start = |rt| Monitor::builder(rt).without_system().interval(ms(5)).start().unwrap();
        let [starved, separate] = [&rt, &other_rt].map(start);
        eventually(&rt, "the separate monitor takes readings", || separate.stats().looks > 2).await;

        starved.shutdown().await;
        assert_eq!(starved.stats().looks, 0);
        separate.shutdown().await;
    });
    drop(release);
}
