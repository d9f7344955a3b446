//! Scopes, views, pipes, supervised tasks and alert rules. No crate offers the same guarantees, so
//! each stands beside plain code, which is the floor.

use std::collections::VecDeque;
use std::future::ready;
use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use mtaio::event::{Event, EventEmitter};
use mtaio::monitor::{Monitor, Registry, Rule, Signal};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, ResourceScope, Runtime, RuntimeExt};

use crate::catalog::Catalog;
use crate::harness::{Benchmark, Side};
use crate::hosts::Host;
use crate::{Outcome, check};

const LONG: Duration = Duration::from_mins(1);

/// A multiple of each size.
const OPERATIONS: u64 = 20_000;

/// The time between a monitor's readings.
const TICK: Duration = Duration::from_millis(5);

pub(crate) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a impl Host) {
    for size in [1, 100] {
        let name = format!("`ResourceScope`, per resource of {size}");
        catalog.add(name, move || Ok(scope(host, size)));
    }
    for size in [1, 100] {
        catalog.add(format!("emit, per view of {size}"), move || Ok(views(host, size)));
    }
    for size in [1, 100] {
        catalog.add(format!("emit, per pipe of {size}"), move || Ok(pipes(host, size)));
    }
    for size in [10, 1_000] {
        let name = format!("`Supervisor`, per task of {size}");
        catalog.add(name, move || Ok(supervisor(host, size)));
    }
    for size in [10, 1_000] {
        let name = format!("`Monitor`, per reading of {size} rules");
        catalog.add(name, move || monitor(host, size));
    }
}

#[derive(Clone, Default)]
struct Sum(Arc<AtomicU64>);

impl Sum {
    fn add(&self, number: u64) {
        self.0.fetch_add(number, Ordering::Relaxed);
    }

    /// Checks the sum, and resets it.
    fn check(&self, expected: u64) -> Outcome {
        check("calls", self.0.swap(0, Ordering::Relaxed), expected)
    }
}

/// Opens a scope, adds `size` resources, and closes them.
fn scope(host: &impl Host, size: u64) -> Benchmark {
    let rt = host.adapter();
    let ours = host.timed(move |count| {
        let rt = rt.clone();
        async move {
            let closed = Sum::default();
            for _ in 0..count / size {
                let scope = ResourceScope::new(&rt);
                for _ in 0..size {
                    let closed = closed.clone();
                    scope.defer("file", async move || closed.add(1));
                }
                scope.close().await?;
            }
            closed.check(count)
        }
    });

    let plain = host.timed(move |count| async move {
        let closed = Sum::default();
        for _ in 0..count / size {
            let mut closers = Vec::<BoxFuture<'static, ()>>::new();
            for _ in 0..size {
                let closed = closed.clone();
                closers.push(Box::pin(async move { closed.add(1) }));
            }
            while let Some(closer) = black_box(closers.pop()) {
                closer.await;
            }
        }
        closed.check(count)
    });
    Benchmark::new(ours).operations(OPERATIONS).peer("a stack of boxed futures", None, plain)
}

struct Number(u64);

impl Event for Number {
    const NAME: &'static str = "number";
}

/// Each event reaches `size` handlers, each through its own filter.
fn views(host: &impl Host, size: u64) -> Benchmark {
    let emitter = EventEmitter::new();
    let sum = Sum::default();
    for _ in 0..size {
        let sum = sum.clone();
        let view = emitter.of::<Number>().filter(|number| number.0 > 0);
        view.on(async move |number: &Number| sum.add(number.0));
    }
    compare_emits(host, size, emitter, sum)
}

/// Each event reaches `size` other emitters, which have one handler each.
fn pipes(host: &impl Host, size: u64) -> Benchmark {
    let emitter = EventEmitter::new();
    let sum = Sum::default();
    for _ in 0..size {
        let sum = sum.clone();
        let target = EventEmitter::new();
        target.on(async move |number: &Number| sum.add(number.0));
        emitter.pipe(&target);
    }
    compare_emits(host, size, emitter, sum)
}

fn compare_emits(host: &impl Host, size: u64, emitter: EventEmitter, sum: Sum) -> Benchmark {
    let ours = host.timed(move |count| {
        let emitter = emitter.clone();
        let sum = sum.clone();
        async move {
            for _ in 0..count / size {
                emitter.emit(Number(1)).await;
            }
            sum.check(count)
        }
    });
    Benchmark::new(ours).operations(OPERATIONS).peer("boxed futures", None, handlers(host, size))
}

fn handlers(host: &impl Host, size: u64) -> Side {
    type Handler = Box<dyn for<'a> Fn(&'a Number) -> BoxFuture<'a, ()> + Send + Sync>;

    host.timed(move |count| async move {
        let sum = Sum::default();
        let handler = |_| -> Handler {
            let sum = sum.clone();
            Box::new(move |number| {
                let sum = sum.clone();
                Box::pin(async move { sum.add(number.0) })
            })
        };
        let handlers = black_box(Vec::from_iter((0..size).map(handler)));

        for _ in 0..count / size {
            let number = black_box(Number(1));
            for handler in &handlers {
                if number.0 > 0 {
                    handler(&number).await;
                }
            }
        }
        sum.check(count)
    })
}

/// Starts `size` tasks that end immediately, and waits for them.
fn supervisor(host: &impl Host, size: u64) -> Benchmark {
    let rt = host.adapter();
    let ours = host.timed(move |count| {
        let rt = rt.clone();
        async move {
            let runs = Sum::default();
            for _ in 0..count / size {
                let tasks = Supervisor::new(&rt, &CancellationToken::new());
                for _ in 0..size {
                    let runs = runs.clone();
                    tasks.try_spawn_until_ok("import", move || {
                        runs.add(1);
                        ready(Outcome::Ok(()))
                    });
                }
                tasks.shutdown(LONG).await?;
            }
            runs.check(count)
        }
    });

    let rt = host.adapter();
    let plain = host.timed(move |count| {
        let rt = rt.clone();
        async move {
            let runs = Sum::default();
            for _ in 0..count / size {
                let spawn = |_| {
                    let runs = runs.clone();
                    rt.spawn(async move { runs.add(1) })
                };
                for task in Vec::from_iter((0..size).map(spawn)) {
                    task.await?;
                }
            }
            runs.check(count)
        }
    });
    Benchmark::new(ours).operations(OPERATIONS).peer("`rt.spawn`", None, plain)
}

/// Each rule watches a gauge of its own. Both sides wait between readings, so only the CPU ratio counts.
fn monitor(host: &impl Host, size: usize) -> Outcome<Benchmark> {
    let rt = host.adapter();
    let registry = Registry::new();
    let mut builder = Monitor::builder(&rt).registry(&registry).without_system().interval(TICK);
    for number in 0..size {
        let name = format!("queue_{number}_depth");
        registry.gauge(&name, "Items in the queue.")?.set(1.0);
        builder = builder.rule(Rule::above(name.clone(), Signal::value(name), 100.0));
    }
    let monitor = Arc::new(builder.build()?);

    let ours = host.timed(move |count| {
        let rt = rt.clone();
        let monitor = Arc::clone(&monitor);
        async move {
            let last = monitor.stats().looks + count;
            monitor.start();
            while monitor.stats().looks < last {
                rt.sleep(TICK).await;
            }
            monitor.shutdown().await;
            check("alerts", monitor.firing().len() as u64, 0)
        }
    });

    let rt = host.adapter();
    let plain = host.timed(move |count| watch_by_hand(rt.clone(), size, count));
    Ok(Benchmark::new(ours).operations(20).peer("a loop over atomics", None, plain))
}

async fn watch_by_hand(rt: impl Runtime, size: usize, readings: u64) -> Outcome {
    let mut gauges = Vec::from_iter((0..size).map(|_| (AtomicU64::new(1), VecDeque::new())));
    let mut alerts = 0;
    for _ in 0..readings {
        for (gauge, history) in black_box(&mut gauges) {
            let value = gauge.load(Ordering::Relaxed);
            history.push_back(value);
            alerts += u64::from(value > 100);
        }
        rt.sleep(TICK).await;
    }
    check("alerts", alerts, 0)
}
