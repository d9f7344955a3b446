//! The three changes that cost money if they are made in one deploy. Every job store runs them.

use mtaio_jobs::{Job, JobExt, JobState};
use mtaio_test::log::{Recorder, set_subscriber};

use super::app::{App, Attempt, Format, Reply, Request, Value, number_in};
use super::fleet::{Process, SECOND, Sweep};
use super::journal::Fault;

const UNDO_IS_MISSING: &str = "this instance has no on_cancel handler";

pub(crate) fn a_new_field_needs_two_deploys(sweep: &Sweep<'_>) {
    let old = App::new();
    let reads = old.storing(Format::with_field());
    let writes = reads.pushing(500);

    sweep.deploy_apps(&[&old, &reads, &writes]).assert_safe();

    let in_one_deploy = sweep.deploy_apps(&[&old, &writes]);
    in_one_deploy.assert_has(Fault::Unexpected, "refund in full");
    in_one_deploy.assert_has(Fault::Lost, "refund 500 cents");
}

pub(crate) fn a_replaced_step_needs_a_version_and_two_deploys(sweep: &Sweep<'_>) {
    let old = App { endpoint: place_order, handler: fulfill, ..App::new() };
    let reads = old.storing(Format::with_field());
    let writes = reads.pushing(2);

    sweep.deploy_apps(&[&old, &reads, &writes]).assert_safe();
    sweep.deploy_apps(&[&old, &writes]).assert_has(Fault::Repeated, "charge");
}

pub(crate) fn jobs_may_be_cancelled_once_all_instances_have_on_cancel(sweep: &Sweep<'_>) {
    let old = App { endpoint: place_order, handler: ship_when_in_stock, ..App::new() };
    let undoes = App { on_cancel: Some(undo), ..old.clone() };
    let cancels = App { endpoint: place_and_cancel_orders, ..undoes.clone() };

    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    sweep.deploy_apps(&[&old, &undoes, &cancels]).assert_safe();
    assert_eq!(jobs_without_undo(&log), [0_u64; 0]);

    let already_cancels = App { on_cancel: None, ..cancels.clone() };
    let while_cancelling = sweep.deploy_apps(&[&already_cancels, &cancels]);
    while_cancelling.assert_has(Fault::Unexpected, "ship");

    let named = jobs_without_undo(&log);
    for shipped in while_cancelling.findings.iter().filter(|finding| finding.effect == "ship") {
        assert!(named.contains(&shipped.request), "a warning should name the job: {shipped:?}");
    }
}

/// Returns the jobs that the warning about a missing `on_cancel` has named.
pub(crate) fn jobs_without_undo(log: &Recorder) -> Vec<u64> {
    let mut warnings = log.events();
    warnings.retain(|event| event.line("").contains(UNDO_IS_MISSING));
    warnings.iter().map(|event| number_in(event.field("job").unwrap().trim_matches('"'))).collect()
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
