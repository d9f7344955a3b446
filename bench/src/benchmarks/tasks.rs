//! Our tasks and timers, compared with the runtime's own.

use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use mtaio::time::timeout;
use mtaio_runtime::RuntimeExt;
use mtaio_smol::Smol;
use smol::Executor;
use smol::future::yield_now;

use crate::catalog::Catalog;
use crate::harness::{Benchmark, Target, TokioHost};
use crate::smol_host::smol_side;

/// Longer than any round: this timer never fires.
const LONG: Duration = Duration::from_mins(1);

pub(super) fn list_hot_paths<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    catalog.add("timeout that waits", || Ok(timeout_that_waits(host, Some(Target::Cpu(0.65)))));
}

pub(super) fn list<'a>(catalog: &mut Catalog<'a>, hosts: &'a [TokioHost; 2]) {
    for host in hosts {
        catalog.add(format!("spawn and join, {}", host.name), || Ok(spawn_and_join(host)));
    }
    catalog.add("spawn and join, smol", || Ok(spawn_and_join_on_smol()));
    for host in hosts {
        catalog.add(format!("timeout that waits, {}", host.name), || {
            Ok(timeout_that_waits(host, None))
        });
    }
    for host in hosts {
        catalog.add(format!("one of 100,000 sleeping tasks, {}", host.name), || {
            Ok(sleeping_tasks(host))
        });
    }
}

fn spawn_and_join(host: &TokioHost) -> Benchmark {
    let rt = host.adapter.clone();
    let ours = host.side(move |count| {
        let rt = rt.clone();
        async move {
            for _ in 0..count {
                black_box(rt.spawn(async { black_box(1) }).await?);
            }
            Ok(())
        }
    });
    let theirs = host.side(async |count| {
        for _ in 0..count {
            black_box(tokio::spawn(async { black_box(1) }).await?);
        }
        Ok(())
    });
    Benchmark::new(ours).peer("tokio::spawn", Some(Target::Cpu(1.2)), theirs)
}

fn spawn_and_join_on_smol() -> Benchmark {
    let executor = Arc::new(Executor::new());
    let rt = Smol::new(&executor);
    let ours = smol_side(&executor, move |count| {
        let rt = rt.clone();
        async move {
            for _ in 0..count {
                black_box(rt.spawn(async { black_box(1) }).await?);
            }
            Ok(())
        }
    });

    let spawner = Arc::clone(&executor);
    let theirs = smol_side(&executor, move |count| {
        let executor = Arc::clone(&spawner);
        async move {
            for _ in 0..count {
                black_box(executor.spawn(async { black_box(1) }).await);
            }
            Ok(())
        }
    });
    let target = Some(Target::Cpu(1.35));
    Benchmark::new(ours).peer("Executor::spawn", target, theirs)
}

/// Around a future that is pending once. tokio's own `yield_now` would add a system call.
fn timeout_that_waits(host: &TokioHost, target: Option<Target>) -> Benchmark {
    let rt = host.adapter.clone();
    let ours = host.side(move |count| {
        let rt = rt.clone();
        async move {
            for _ in 0..count {
                timeout(&rt, LONG, yield_now()).await?;
            }
            Ok(())
        }
    });
    let theirs = host.side(async |count| {
        for _ in 0..count {
            tokio::time::timeout(LONG, yield_now()).await?;
        }
        Ok(())
    });
    let pingora = host.side(async |count| {
        for _ in 0..count {
            pingora_timeout::timeout(LONG, yield_now()).await?;
        }
        Ok(())
    });
    let benchmark = Benchmark::new(ours).peer("tokio::time::timeout", target, theirs);
    benchmark.peer("pingora-timeout", None, pingora)
}

/// The naps differ, so that timers with many deadlines are pending concurrently.
fn sleeping_tasks(host: &TokioHost) -> Benchmark {
    let nap = |task| Duration::from_millis(5 + task % 50);
    let rt = host.adapter.clone();
    let ours = host.side(move |count| {
        let rt = rt.clone();
        async move {
            let tasks = Vec::from_iter((0..count).map(|task| {
                let inner = rt.clone();
                rt.spawn(async move { inner.sleep(nap(task)).await })
            }));
            for task in tasks {
                task.await?;
            }
            Ok(())
        }
    });
    let theirs = host.side(move |count| async move {
        let spawn = |task| tokio::spawn(async move { tokio::time::sleep(nap(task)).await });
        for task in Vec::from_iter((0..count).map(spawn)) {
            task.await?;
        }
        Ok(())
    });
    Benchmark::new(ours).operations(100_000).max_rounds(9).peer("tokio", None, theirs)
}
