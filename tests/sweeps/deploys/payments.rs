//! The three changes that could cost money during a deploy. Every job store runs them.

use mtaio_jobs::{Job, JobExt, JobState};

use super::app::{App, Attempt, Format, Reply, Request, Value, number_in};
use super::fleet::{Process, SECOND, Sweep};
use super::journal::{Fault, Finding};

pub(crate) fn a_new_field_needs_one_deploy(sweep: &Sweep<'_>) {
    let old = App::new();
    let writes = old.storing(Format::with_field()).pushing(500);
    sweep.deploy_apps(&[&old, &writes]).assert_safe();

    let ignores = old.with(|queue| queue.ignore_unknown_fields());
    let unchecked = sweep.deploy_apps(&[&ignores, &writes]);
    unchecked.assert_has(Fault::Unexpected, "refund in full");
    unchecked.assert_has(Fault::Lost, "refund 500 cents");
}

pub(crate) fn a_replaced_step_needs_a_version(sweep: &Sweep<'_>) {
    let old = App { endpoint: place_order, handler: fulfill, ..App::new() };
    let writes = old.storing(Format::with_field()).pushing(2);

    sweep.deploy_apps(&[&old, &writes]).assert_safe();
}

pub(crate) fn jobs_may_be_cancelled_while_on_cancel_is_deployed(sweep: &Sweep<'_>) {
    let old = App { endpoint: place_order, handler: ship_when_in_stock, ..App::new() };
    let cancels = App { endpoint: place_and_cancel_orders, on_cancel: Some(undo), ..old.clone() };

    sweep.deploy_apps(&[&old, &cancels]).assert_safe();

    // A release without the handler discards the steps of a job that it has both run and cancelled.
    let already_cancels = App { on_cancel: None, ..cancels.clone() };
    let outcome = sweep.deploy_apps(&[&already_cancels, &cancels]);
    let is_unrefunded = |found: &Finding| found.fault == Fault::Lost && found.effect == "refund";
    assert!(outcome.findings.iter().all(is_unrefunded), "{:?}", outcome.findings);
}

pub(crate) fn place_order(Request { number, value, queue, process }: Request<'_>) -> Reply<'_> {
    Box::pin(async move {
        process.expect(number, "charge");
        process.expect(number, "ship");
        queue.push(&value).id(number).await?;
        Ok(())
    })
}

/// Also cancels an earlier order, if it has been charged and is still waiting for its stock.
pub(crate) fn place_and_cancel_orders(request: Request<'_>) -> Reply<'_> {
    Box::pin(async move {
        place_order(request).await?;

        let Request { number, queue, process, .. } = request;
        let Some(order) = number.checked_sub(2) else { return Ok(()) };
        let status = queue.status(&order.to_string()).await?;
        if status.state == JobState::Delayed && status.due_in > Some(2 * SECOND) {
            process.forbid(order, "ship");
            process.expect(order, "refund");
            queue.cancel(&status.id).await?;
        }
        Ok(())
    })
}

/// The job's value is its version. A release that doesn't know the field reads `None`.
pub(crate) fn fulfill(job: Job<Value>, process: Process) -> Attempt {
    let payment = if *job == Some(2) { "capture" } else { "charge" };
    fulfill_with(payment, job, process)
}

pub(crate) fn fulfill_with(payment: &'static str, job: Job<Value>, process: Process) -> Attempt {
    Box::pin(async move {
        step(&job, &process, payment, "charge").await?;
        job.sleep("cooling-off", 5 * SECOND).await?;
        step(&job, &process, "ship", "ship").await
    })
}

/// Ships outside a step, which a cancellation would prevent.
pub(crate) fn ship_when_in_stock(job: Job<Value>, process: Process) -> Attempt {
    Box::pin(async move {
        step(&job, &process, "charge", "charge").await?;
        if job.age() < 6 * SECOND {
            return Err(job.snooze(6 * SECOND - job.age()).into());
        }
        process.perform(number_in(job.id()), "ship").await;
        Ok(())
    })
}

fn undo(job: Job<Value>, process: Process) -> Attempt {
    Box::pin(async move { step(&job, &process, "refund", "refund").await })
}

pub(crate) async fn step(
    job: &Job<Value>,
    process: &Process,
    name: &str,
    effect: &str,
) -> anyhow::Result<()> {
    let work = async |_| {
        process.perform(number_in(job.id()), effect).await;
        anyhow::Ok(())
    };
    Ok(job.step(name, work).await?)
}
