//! The rows about a job's fields, codec, result and steps, and the names of jobs.

use mtaio::cache::Postcard;
use mtaio_jobs::{Job, JobExt};
use mtaio_test::ms;
use serde::{Deserialize, Serialize};

use super::app::{
    App, Attempt, Format, Reply, Request, UNDECODABLE, Value, WithField, number_in, refund,
    refund_of,
};
use super::fleet::{Process, SECOND, Sweep};
use super::journal::{Fault, Outcome};
use super::payments::{self, fulfill, fulfill_with, place_order};

pub(super) fn deploy(apps: &[&App]) -> Outcome {
    Sweep::in_memory().deploy_apps(apps)
}

fn partial_refunds() -> App {
    App::new().storing(Format::with_field()).pushing(500)
}

#[test]
fn a_new_field_needs_one_deploy() {
    payments::a_new_field_needs_one_deploy(&Sweep::in_memory());
}

#[test]
fn a_replaced_step_needs_a_version() {
    payments::a_replaced_step_needs_a_version(&Sweep::in_memory());
}

#[test]
fn jobs_may_be_cancelled_while_on_cancel_is_deployed() {
    payments::jobs_may_be_cancelled_while_on_cancel_is_deployed(&Sweep::in_memory());
}

#[test]
fn a_renamed_field_can_keep_its_stored_name() {
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        #[serde(rename = "cents")]
        amount: Value,
    }
    let old = partial_refunds();
    let renamed = old.storing(Format::json(|amount| Renamed { amount }, |job| job.amount));

    deploy(&[&old, &renamed]).assert_safe();
}

#[test]
fn a_field_is_removed_in_three_deploys() {
    #[derive(Serialize, Deserialize)]
    struct Required {
        cents: u64,
    }
    let required = Format::json(|cents| Required { cents: cents.unwrap() }, |job| Some(job.cents));
    let optional = partial_refunds();
    let old = optional.storing(required);
    let unset = App { pushes: None, ..optional.clone() };
    let removed = App::new();

    deploy(&[&old, &optional, &unset, &removed]).assert_safe();

    deploy(&[&old, &removed]).assert_has(Fault::Unexpected, UNDECODABLE);

    // The jobs with the field wait, and none runs without it.
    let waiting = deploy(&[&optional, &removed]);
    waiting.assert_has(Fault::Lost, "refund 500 cents");
    assert!(waiting.findings.iter().all(|finding| finding.fault == Fault::Lost));
}

#[test]
fn a_new_variant_needs_two_deploys() {
    #[derive(Serialize, Deserialize)]
    enum Old {
        Full,
    }
    #[derive(Serialize, Deserialize)]
    enum New {
        Full,
        Partial(u64),
    }
    let read = |job| if let New::Partial(cents) = job { Some(cents) } else { None };
    let old = App::new().storing(Format::json(|_| Old::Full, |_| None));
    let reads = old.storing(Format::json(|cents| cents.map_or(New::Full, New::Partial), read));
    let writes = reads.pushing(500);

    deploy(&[&old, &reads, &writes]).assert_safe();
    deploy(&[&old, &writes]).assert_has(Fault::Unexpected, UNDECODABLE);
}

fn postcard() -> Format {
    Format::new(Postcard, |cents| WithField { cents }, |job| job.cents)
}

/// Moves the jobs of `old` to a new kind with another format.
fn deploy_as_a_new_kind(old: &App, format: &Format) -> Outcome {
    let runs_both = App { other_kind: Some(("orders-2", format.clone())), ..old.clone() };
    let retired = App { kind: "orders-2", ..old.storing(format.clone()) };
    let pushes_new = App { other_kind: Some((old.kind, old.format.clone())), ..retired.clone() };
    deploy(&[old, &runs_both, &pushes_new, &retired])
}

#[test]
fn another_codec_needs_a_new_kind() {
    let old = partial_refunds();

    deploy_as_a_new_kind(&old, &postcard()).assert_safe();
    deploy(&[&old, &old.storing(postcard())]).assert_has(Fault::Unexpected, UNDECODABLE);
}

#[test]
fn under_postcard_any_other_type_needs_a_new_kind() {
    let old = partial_refunds().storing(postcard());
    let signed = Format::new(
        Postcard,
        |cents| cents.map(|cents| cents as i64),
        |cents| cents.map(i64::unsigned_abs),
    );

    deploy_as_a_new_kind(&old, &signed).assert_safe();
    deploy(&[&old, &old.storing(signed)]).assert_has(Fault::Unexpected, "refund 250 cents");

    // Even a field that has a default, and that nothing sets yet.
    let without_field = App::new().storing(Format::new(Postcard, |_| (), |()| None));
    let outcome = deploy(&[&without_field, &without_field.storing(postcard())]);
    outcome.assert_has(Fault::Unexpected, UNDECODABLE);
}

#[test]
fn the_jobs_of_a_new_kind_wait_during_a_rollback() {
    let old = App::new();
    let new = App { kind: "gifts", other_kind: Some((old.kind, old.format.clone())), ..App::new() };
    deploy(&[&old, &new]).assert_safe();

    let rolled_back = Sweep::in_memory().run(async |fleet| {
        fleet.start(&new.release()).await?;
        fleet.replace_all(&old.release()).await
    });
    rolled_back.assert_has(Fault::Lost, "refund");
    assert!(rolled_back.findings.iter().all(|finding| finding.fault == Fault::Lost));
}

/// A result or a step's value. Its type was a number, and becomes a text.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Receipt {
    Number(u64),
    Text(String),
}

fn text() -> String {
    "receipt-7".to_owned()
}

#[test]
fn a_new_type_of_result_needs_two_deploys() {
    fn finish_with<V: Serialize>(result: &V, job: Job<Value>, process: Process) -> Attempt {
        job.set_result(result).unwrap();
        refund(job, process)
    }
    fn read_as<V: for<'de> Deserialize<'de>>(request: Request<'_>) -> Reply<'_> {
        Box::pin(async move {
            (App::new().endpoint)(request).await?;

            let Request { number, queue, process, .. } = request;
            if queue.status(&number.saturating_sub(8).to_string()).await?.result::<V>().is_err() {
                process.perform(number, "unreadable result").await;
            }
            Ok(())
        })
    }
    let number: fn(_, _) -> _ = |job, process| finish_with(&7, job, process);
    let text: fn(_, _) -> _ = |job, process| finish_with(&text(), job, process);

    let old = App { endpoint: read_as::<u64>, handler: number, ..App::new() };
    let reads = App { endpoint: read_as::<Receipt>, ..old.clone() };
    let writes = App { handler: text, ..reads.clone() };

    deploy(&[&old, &reads, &writes]).assert_safe();
    deploy(&[&old, &writes]).assert_has(Fault::Unexpected, "unreadable result");
}

#[test]
fn a_new_type_of_step_value_needs_two_deploys() {
    fn charge_as<V>(receipt: V, job: Job<Value>, process: Process) -> Attempt
    where
        V: Serialize + for<'de> Deserialize<'de> + Send + 'static,
    {
        Box::pin(async move {
            job.step("receipt", async move |_| anyhow::Ok(receipt)).await?;
            fulfill(job, process).await
        })
    }
    let app = |handler| App { endpoint: place_order, handler, ..App::new() };
    let old = app(|job, process| charge_as(7_u64, job, process));
    let reads = app(|job, process| charge_as(Receipt::Number(7), job, process));
    let writes = app(|job, process| charge_as(Receipt::Text(text()), job, process));

    deploy(&[&old, &reads, &writes]).assert_safe();

    let in_one_deploy = deploy(&[&old, &writes]);
    in_one_deploy.assert_has(Fault::Unexpected, "dead: can't decode the step");
    in_one_deploy.assert_has(Fault::Lost, "ship");
}

#[test]
fn a_renamed_step_runs_again() {
    let old = App { endpoint: place_order, handler: fulfill, ..App::new() };
    let renamed = App { handler: |job, process| fulfill_with("pay", job, process), ..old.clone() };

    deploy(&[&old, &renamed]).assert_has(Fault::Repeated, "charge");
}

#[test]
fn a_step_that_only_some_jobs_may_run_needs_a_version() {
    fn order(request: Request<'_>) -> Reply<'_> {
        if request.value == Some(2) {
            request.process.expect(request.number, "insure");
        }
        place_order(request)
    }
    fn insure_if(is_new: bool, job: Job<Value>, process: Process) -> Attempt {
        Box::pin(async move {
            if is_new {
                payments::step(&job, &process, "insure", "insure").await?;
            }
            fulfill_with("charge", job, process).await
        })
    }
    let old = App { endpoint: order, handler: fulfill, ..App::new() };
    let reads = App {
        handler: |job, process| insure_if(*job == Some(2), job, process),
        ..old.storing(Format::with_field())
    };
    let always = App { handler: |job, process| insure_if(true, job, process), ..old.pushing(2) };

    deploy(&[&old, &reads.pushing(2)]).assert_safe();

    let without_version = deploy(&[&old, &always]);
    without_version.assert_has(Fault::Unexpected, "insure");
    without_version.assert_has(Fault::Lost, "insure");
}

/// Pushes the request's event, and an earlier one that its sender has delivered again.
pub(super) fn push_with_redelivery<'a>(prefix: &'a str, request: Request<'a>) -> Reply<'a> {
    let Request { number, value, queue, process } = request;
    Box::pin(async move {
        process.expect(number, &refund_of(value));
        for event in [number, number.saturating_sub(5)] {
            queue.push(&value).id(format!("{prefix}{event}")).await?;
        }
        Ok(())
    })
}

#[test]
fn another_kind_or_format_of_ids_runs_duplicates() {
    let old = App { endpoint: |request| push_with_redelivery("", request), ..App::new() };
    let prefixed =
        App { endpoint: |request| push_with_redelivery("event-", request), ..App::new() };

    deploy(&[&old, &old]).assert_safe();
    deploy(&[&old, &prefixed]).assert_has(Fault::Repeated, "refund");
    deploy_as_a_new_kind(&old, &old.format).assert_has(Fault::Repeated, "refund");
}

#[test]
fn another_format_of_keys_lets_the_jobs_of_one_key_overlap() {
    fn push<'a>(key: &'a str, Request { number, queue, process, .. }: Request<'a>) -> Reply<'a> {
        Box::pin(async move {
            process.expect(number, "book");
            queue.push(&None).id(number).key(key).await?;
            Ok(())
        })
    }
    fn book(job: Job<Value>, process: Process) -> Attempt {
        Box::pin(async move {
            process.perform_for(number_in(job.id()), "book", ms(900)).await;
            Ok(())
        })
    }
    let old = App { endpoint: |request| push("7", request), handler: book, ..App::new() };
    let new = App { endpoint: |request| push("account-7", request), ..old.clone() };

    let unchanged = deploy(&[&old, &old]);
    unchanged.assert_safe();
    assert_eq!(unchanged.overlaps, 0);
    assert!(deploy(&[&old, &new]).overlaps > 0);
}

#[test]
fn another_format_of_groups_runs_a_paused_group() {
    fn push<'a>(group: &'a str, Request { number, queue, .. }: Request<'a>) -> Reply<'a> {
        Box::pin(async move {
            queue.push(&None).id(number).group(group).delay(SECOND).await?;
            Ok(())
        })
    }
    let old = App { endpoint: |request| push("acme", request), ..App::new() };
    let new = App { endpoint: |request| push("tenant-acme", request), ..App::new() };
    let while_paused = |new: &App| {
        Sweep::in_memory().run(async |fleet| {
            fleet.queue()?.group("acme").pause().await?;
            fleet.deploy(&[old.release(), new.release()]).await
        })
    };

    assert!(while_paused(&old).findings.is_empty());
    while_paused(&new).assert_has(Fault::Unexpected, "refund");
}
