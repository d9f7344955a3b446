//! Runtimes, executors, supervisors, scopes and leases.

use std::sync::Arc;

use mtaio::cache::NodeFuture;
use mtaio::executor::Drain;
use mtaio::lease::{Lease, LeaseReply, LeaseRequest, LeaseStore};
use mtaio::monitor::Profiler;
use mtaio::scope::AsyncClose;
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, DynRuntime, ResourceScope, Runtime, RuntimeExt, TaskExecutor};
use mtaio_sim::{Explore, Sim};
use mtaio_smol::Smol;
use mtaio_test::on_a_small_stack;
use mtaio_test::stack::{Tokio, assert_fits, large, runs};
use mtaio_tokio::{CurrentTokio, StrictTokio};

use super::{MINUTE, call};

#[test]
fn block_on_of_tokio_fits_on_a_small_stack() {
    assert_fits(|| mtaio_tokio::block_on(|_| large(())).unwrap());
}

#[test]
fn block_on_of_smol_fits_on_a_small_stack() {
    assert_fits(|| mtaio_smol::block_on(|_| large(())).unwrap());
}

#[test]
fn a_task_on_smol_fits_on_a_small_stack() {
    assert_fits(|| {
        let executor = Arc::new(smol::Executor::new());
        let rt = Smol::new(&executor);
        rt.spawn_detached("detached".into(), large(()));
        smol::block_on(executor.run(async {
            while runs() == 0 {
                rt.yield_now().await;
            }
            rt.spawn(large(())).await.unwrap();
        }));
    });
}

#[test]
fn a_simulation_fits_on_a_small_stack() {
    assert_fits(|| {
        Sim::run(0, |_| large(()));
        Sim::run(0, |rt| rt.spawn(large(()))).unwrap();
        Sim::explore(Explore::new().seeds(0..2), |_| large(()));
    });
}

async fn spawn(rt: Tokio) {
    rt.spawn(large(())).await.unwrap();
    rt.spawn_isolated(large(())).await.unwrap();
}

async fn spawn_detached(rt: Tokio) {
    rt.spawn_detached("tokio".into(), large(()));
    CurrentTokio.spawn_detached("current".into(), large(()));
    StrictTokio.spawn_detached("strict".into(), large(()));
    DynRuntime::new(&rt).spawn_detached("dyn".into(), large(()));
    rt.sleep(MINUTE).await;
    assert_eq!(runs(), 4);
}

async fn profiled_task(rt: Tokio) {
    Profiler::new(&rt).spawn(&rt, large(())).await.unwrap();
}

async fn profiled_span(rt: Tokio) {
    Profiler::new(&rt).span("span").trace(large(())).await;
}

async fn cancel_on(rt: Tokio) {
    let stop = CancellationToken::new();
    stop.cancel_on(&rt, large(()));
    stop.cancelled().await;
}

async fn run_until_cancelled(_: Tokio) {
    CancellationToken::new().run_until_cancelled(large(())).await.unwrap();
}

fn executor(rt: &Tokio) -> TaskExecutor {
    TaskExecutor::new(rt).limit(1).unwrap()
}

async fn executor_run(rt: Tokio) {
    executor(&rt).run(large(())).await.unwrap();
}

async fn executor_spawn(rt: Tokio) {
    executor(&rt).spawn(large(())).await.unwrap();
}

async fn executor_spawn_background(rt: Tokio) {
    let executor = executor(&rt);
    executor.spawn_background("task", call());
    executor.shutdown(Drain::within(MINUTE)).await.into_result().unwrap();
}

async fn executor_spawn_when_ready(rt: Tokio) {
    executor(&rt).spawn_when_ready(large(())).await.unwrap().await.unwrap();
}

async fn executor_try_spawn_when_ready(rt: Tokio) {
    let executor = executor(&rt);
    executor.try_spawn_when_ready("task", call()).await.unwrap();
    executor.shutdown(Drain::within(MINUTE)).await.into_result().unwrap();
}

async fn executor_gather(rt: Tokio) {
    executor(&rt).gather((0..2).map(|_| call::<()>())).await.unwrap();
}

async fn executor_map(rt: Tokio) {
    executor(&rt).map(0..2, |_| call::<()>()).await.unwrap();
}

async fn inline_run(rt: Tokio) {
    executor(&rt).inline().run(large(())).await.unwrap();
}

async fn inline_map(rt: Tokio) {
    executor(&rt).inline().map(0..2, |_| call::<()>()).await.unwrap();
}

async fn supervised_tasks(rt: Tokio) {
    let tasks = Supervisor::new(&rt, &CancellationToken::new());
    tasks.try_spawn_until_ok("until ok", call);
    tasks.try_spawn_every("every", MINUTE, call::<()>).unwrap();
    let _trigger = tasks.try_spawn_at_fixed_rate("rate", rt.now(), MINUTE, call::<()>).unwrap();
    rt.sleep(MINUTE / 2).await;
    assert_eq!(runs(), 3);
}

async fn restarted_task(rt: Tokio) {
    let tasks = Supervisor::new(&rt, &CancellationToken::new());
    tasks.spawn("task", || large(()));
    rt.sleep(MINUTE).await;
    assert!(runs() > 1);
}

async fn restarted_fallible_task(rt: Tokio) {
    let tasks = Supervisor::new(&rt, &CancellationToken::new());
    tasks.try_spawn("task", call);
    rt.sleep(MINUTE).await;
    assert!(runs() > 1);
}

async fn supervised_once(rt: Tokio) {
    let tasks = Supervisor::new(&rt, &CancellationToken::new());
    tasks.try_spawn_once("once", call());
    rt.sleep(MINUTE).await;
}

async fn supervisor_run_until(rt: Tokio) {
    Supervisor::new(&rt, &CancellationToken::new()).run_until(large(()), MINUTE).await.unwrap();
}

async fn scope_body(rt: Tokio) {
    ResourceScope::new(&rt).run(async |_| call::<()>().await).await.into_result().unwrap();
}

async fn scope_task(rt: Tokio) {
    let scope = ResourceScope::new(&rt);
    scope.add_task("task", |_| large(()));
    scope.serve_until(std::future::pending(), MINUTE).await;
    assert!(scope.close().await.is_err());
}

async fn scope_signal(rt: Tokio) {
    ResourceScope::new(&rt).serve_until(large(()), MINUTE).await;
}

async fn nested_scope_body(rt: Tokio) {
    let outer = ResourceScope::new(&rt);
    let inner = ResourceScope::new(&rt).run_in(&outer, async |_| call::<()>().await);
    inner.await.into_result().unwrap();
}

struct Connection;

impl AsyncClose for Connection {
    type Error = anyhow::Error;

    fn close(self) -> impl Future<Output = anyhow::Result<()>> + Send {
        call()
    }
}

async fn scope_closers(rt: Tokio) {
    let scope = ResourceScope::new(&rt);
    scope.add("add", Connection);
    scope.defer("defer", || large(()));
    scope.add_with("add with", (), large).replace_with((), large).await.unwrap();
    scope.close().await.unwrap();
    assert_eq!(runs(), 4);
}

async fn scope_opening(rt: Tokio) {
    let scope = ResourceScope::new(&rt);
    scope.add_opening("file", call::<()>(), large).await.unwrap();
    scope.close().await.unwrap();
    assert_eq!(runs(), 2);
}

#[derive(Clone)]
struct AlwaysGrants;

impl LeaseStore for AlwaysGrants {
    fn hold<'a>(&'a self, _: LeaseRequest<'a>) -> NodeFuture<'a, LeaseReply> {
        Box::pin(async { Ok(LeaseReply::Held(1)) })
    }
}

async fn lease_run(rt: Tokio) {
    Lease::builder(&AlwaysGrants, "work").build(&rt).unwrap().run(large).await.unwrap();
}

async fn lease_leading(rt: Tokio) {
    let lease = Lease::builder(&AlwaysGrants, "work").build(&rt).unwrap();
    lease.leading(&CancellationToken::new(), |_| call())().await.unwrap();
}

on_a_small_stack!(
    spawn,
    spawn_detached,
    profiled_task,
    profiled_span,
    cancel_on,
    run_until_cancelled,
    executor_run,
    executor_spawn,
    executor_spawn_background,
    executor_spawn_when_ready,
    executor_try_spawn_when_ready,
    executor_gather,
    executor_map,
    inline_run,
    inline_map,
    supervised_tasks,
    restarted_task,
    restarted_fallible_task,
    supervised_once,
    supervisor_run_until,
    scope_body,
    scope_task,
    scope_signal,
    nested_scope_body,
    scope_closers,
    scope_opening,
    lease_run,
    lease_leading,
);
