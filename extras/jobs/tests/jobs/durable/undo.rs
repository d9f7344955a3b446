//! `on_cancel` in `Jobs`, `drain`, the crash test and the admin service.

use anyhow::{Result, bail};
use http::Request;
use mtaio_jobs::admin::Admin;
use mtaio_jobs::testing::{CrashTest, Effects, Problem};
use mtaio_jobs::{
    GiveUp, Job, JobError, JobExt, JobKind, JobState, Jobs, JobsBuilder, MemoryStore, UndoExt,
};
use mtaio_runtime::Runtime;
use mtaio_sim::Sim;
use mtaio_test::log::set_subscriber;
use mtaio_test::on_every_runtime;
use serde::{Deserialize, Serialize};
use tower_service::Service;

use crate::running::spans::spans_to;
use crate::support::simulated::secs;
use crate::support::stores::Notes;

#[derive(Serialize, Deserialize)]
struct Order {
    is_in_stock: bool,
}

impl JobKind for Order {
    const NAME: &str = "order";
}

async fn step(order: &Job<Order>, effects: &Effects, name: &str) -> Result<()> {
    let step = order.step(name, async |step| {
        effects.record_with_key(name, step.idempotency_key()).await;
        anyhow::Ok(())
    });
    Ok(step.await?)
}

async fn fulfill(order: Job<Order>, effects: Effects) -> Result<()> {
    order.step("reference", async |_| anyhow::Ok(())).await?;
    step(&order, &effects, "charge").await?;
    order.sleep("cooling-off", secs(3_600)).await?;
    if !order.is_in_stock {
        bail!(JobError::Cancelled);
    }
    step(&order, &effects, "ship").await
}

async fn undo(order: Job<Order>, effects: Effects) -> Result<()> {
    if order.stored::<()>("reference")?.is_some() && !effects.has_happened("ship") {
        step(&order, &effects, "refund").await?;
    }
    Ok(())
}

/// Assumes that a step that is not stored has had no effect.
async fn naive_undo(order: Job<Order>, effects: Effects) -> Result<()> {
    if order.stored::<()>("charge")?.is_some() && order.stored::<()>("ship")?.is_none() {
        step(&order, &effects, "refund").await?;
    }
    Ok(())
}

#[test]
fn a_cancelled_order_is_refunded_or_shipped_after_any_crash() {
    let test = || CrashTest::for_kind(Order { is_in_stock: true }).on_cancel(undo);
    test().cancel_after("charge").expect(["refund"]).check(fulfill);
    test().cancel_after("ship").check(fulfill);
}

#[test]
fn an_order_that_gives_up_is_refunded_after_any_crash() {
    let test = CrashTest::for_kind(Order { is_in_stock: false }).on_cancel(undo);
    test.expect(["charge", "refund"]).check(fulfill);
}

#[test]
fn the_crash_test_finds_an_undo_that_trusts_the_stored_steps() {
    for (effect, problem) in [
        ("charge", Problem::Missing("refund".into())),
        ("ship", Problem::Unexpected("refund".into())),
    ] {
        let test = CrashTest::for_kind(Order { is_in_stock: true }).on_cancel(naive_undo);
        let failure = test.cancel_after(effect).try_check(fulfill).unwrap_err();
        let [finding] = &failure.findings[..] else { panic!("{failure}") };
        assert_eq!(finding.problem, problem);
    }
}

async fn charge(order: Job<Order>, _: Notes) -> Result<()> {
    order.step("charge", async |_| anyhow::Ok(7)).await?;
    if !order.is_in_stock {
        bail!(JobError::Cancelled);
    }
    Ok(order.sleep("cooling-off", secs(3_600)).await?)
}

async fn refund(order: Job<Order>, notes: Notes) -> Result<()> {
    if order.id() == "broken" {
        bail!(GiveUp::new("no refund"));
    }
    notes.add(format!("{} {:?}", order.id(), order.stored::<u32>("charge")?));
    Ok(())
}

fn builder(rt: &impl Runtime) -> JobsBuilder<Notes> {
    Jobs::builder(rt, MemoryStore::new()).on_cancel(refund)
}

async fn drain_undoes_the_cancelled_jobs_that_have_steps<R: Runtime>(rt: R) {
    let jobs = builder(&rt).register(charge).build().unwrap();
    let orders = jobs.queue::<Order>().unwrap();
    for (id, is_in_stock) in [("not started", true), ("asleep", true), ("sold out", false)] {
        jobs.push(&Order { is_in_stock }).id(id).await.unwrap();
    }

    let notes = Notes::default();
    for id in ["not started", "asleep"] {
        orders.cancel(id).await.unwrap();
        jobs.drain(notes.clone()).await.unwrap();
    }
    assert_eq!(notes.all(), ["sold out Some(7)", "asleep Some(7)"]);
    assert_eq!(orders.status("sold out").await.unwrap().state, JobState::Cancelled);
}

on_every_runtime!(seeds = 20; drain_undoes_the_cancelled_jobs_that_have_steps);

#[test]
fn a_dead_undo_fails_the_drain_and_the_admin_service_does_not_restart_it() -> Result<()> {
    Sim::run(0, async |rt| {
        let jobs = builder(&rt).register(charge).build()?;
        jobs.push(&Order { is_in_stock: false }).id("broken").await?;
        let error = jobs.drain(Notes::default()).await.unwrap_err();
        assert_eq!(error.to_string(), "the order job \"broken\" failed: no refund");

        let mut admin = Admin::builder()
            .authorize(|_| true)
            .queue(jobs.queue::<Order>()?)
            .allow_actions()
            .build()?;
        let request = Request::post("/queues/order/jobs/broken/restart");
        let response =
            admin.call(request.header("content-type", "application/json").body(())?).await?;
        assert_eq!(response.status(), 409);
        assert!(response.body().contains("retry it instead"), "{response:?}");
        Ok(())
    })
}

#[test]
fn a_handler_that_would_never_run_is_rejected() {
    Sim::run(0, async |rt| {
        let registered = || builder(&rt).register(charge);
        for builder in [
            builder(&rt).declare::<Order>(),
            registered().on_cancel(refund),
            registered().configure::<Order>(|queue| queue.on_cancel(async |_| anyhow::Ok(()))),
            registered().defaults(|queue| queue.on_cancel(async |_| anyhow::Ok(()))),
        ] {
            assert_eq!(builder.build().unwrap_err().field(), "on_cancel");
        }
    });
}

#[derive(Clone)]
struct App(Jobs<Self>);

#[test]
fn discarded_steps_are_logged() -> Result<()> {
    let logs = Notes::default();
    let _guard = set_subscriber(spans_to(&logs));
    let handler = async |order: Job<Order>, App(jobs): App| {
        let orders = jobs.queue::<Order>()?;
        order.step("charge", |_| orders.cancel(order.id())).await?;
        anyhow::Ok(order.sleep("cooling-off", secs(1)).await?)
    };
    Sim::run(0, async |rt| {
        let jobs = Jobs::builder(&rt, MemoryStore::new()).register(handler).build()?;
        jobs.push(&Order { is_in_stock: true }).await?;
        anyhow::Ok(jobs.drain(App(jobs.clone())).await?)
    })?;
    assert!(logs.all().iter().any(|log| log.starts_with("WARN the steps of a cancelled job")));
    Ok(())
}

#[test]
fn an_undone_job_is_logged_as_cancelled_and_discards_no_steps() -> Result<()> {
    let logs = Notes::default();
    let _guard = set_subscriber(spans_to(&logs));
    Sim::run(0, async |rt| {
        let jobs = builder(&rt).register(charge).build()?;
        jobs.push(&Order { is_in_stock: false }).await?;
        anyhow::Ok(jobs.drain(Notes::default()).await?)
    })?;

    let logs = logs.all();
    let count = |text| logs.iter().filter(|log| log.contains(text)).count();
    // The main handler and the undo each end as cancelled.
    assert_eq!(["cancelled", "succeeded", "discarded"].map(count), [2, 0, 0], "{logs:#?}");
    Ok(())
}
