//! The admin service's overview and bulk actions.

use std::sync::Arc;

use anyhow::Result;
use http::Request;
use mtaio::time::Backoff;
use mtaio::{DynRuntime, RuntimeExt};
use mtaio_jobs::admin::Admin;
use mtaio_jobs::{GiveUp, Job, JobExt, JobQueue};
use serde_json::{Value, json};
use tower_service::Service;

use super::fleet::Fleet;
use super::{PATIENCE, Setup};
use crate::confirmed;

async fn send(admin: &Admin, request: http::request::Builder) -> Result<Value> {
    let request = request.header("content-type", "application/json").body(())?;
    let response = admin.clone().call(request).await?;
    assert!(response.status().is_success(), "{response:?}");
    Ok(serde_json::from_str(response.body())?)
}

async fn have_an_outage(job: Job<u32>) -> Result<()> {
    let error = format!("order {}: 100% down & out", *job);
    match *job {
        0..2 => Err(GiveUp::new(error).into()),
        2..5 => anyhow::bail!(error),
        5 => Err(GiveUp::new("bug").into()),
        _ => Ok(job.sleep("wait", PATIENCE).await?),
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_error_is_shown_across_queues_and_repaired_in_one() -> Result<()> {
    Fleet::check(async |fleet| {
        let store = fleet.polling().build(&fleet.sim)?;
        let queue = |name| {
            let builder = JobQueue::<u32>::builder(name).backoff(Backoff::constant(PATIENCE));
            builder.build(&fleet.sim, store.clone())
        };
        let (mails, texts) = (queue("mails")?, queue("texts")?);
        for queue in [&mails, &texts] {
            for order in 0..7 {
                queue.push(&order).id(format!("order-{order}")).await?;
            }
            queue.run(4, have_an_outage).until_idle().await.into_result()?;
        }
        let admin = Admin::builder()
            .authorize(|_| true)
            .queue(&mails)
            .queue(&texts)
            .queue(&queue("unused")?);
        let admin = admin.allow_actions().build()?;

        let overview = send(&admin, Request::get("/overview")).await?;
        let error = &overview["errors"][0];
        assert_eq!(error["pattern"], "order *: *% down & out");
        for index in 0..2 {
            let share = &error["queues"][index];
            assert_eq!([&share["dead"], &share["awaiting_retry"]], [2, 3]);
            assert!(share["last_death_ago"].is_number(), "{share}");
            assert_eq!(overview["queues"][index]["delay_reasons"]["sleeping"], 1);
        }
        let found = send(&admin, Request::get("/jobs/order-5")).await?;
        assert_eq!([&found["jobs"][0]["queue"], &found["jobs"][1]["queue"]], ["mails", "texts"]);
        assert_eq!(found["unsearched"], json!([]));

        for path in [
            "/queues/mails/bulk/repair?error_pattern=order+*%3A+*%25+down+%26+out",
            "/queues/texts/bulk/cancel?state=delayed&delay_reason=awaiting_retry",
            "/queues/texts/bulk/cancel?state=dead",
        ] {
            send(&admin, Request::post(path)).await?;
            fleet.sim.sleep(super::ms(100)).await;
        }
        let mut repaired = super::run_all(&mails).await?;
        repaired.sort_unstable();
        assert_eq!(repaired, [0, 1, 2, 3, 4]);
        let left = texts.counts().await?;
        assert_eq!((left.delayed, left.dead), (1, 0));

        let overview = send(&admin, Request::get("/overview")).await?;
        assert_eq!(overview["errors"][0]["pattern"], "bug");
        assert_eq!(overview["errors"][1], Value::Null);
        Ok(())
    })
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_bulk_action_changes_only_the_jobs_that_were_counted() {
    let setup = Setup::new();
    confirmed::check(DynRuntime::new(&setup.rt), Arc::new(setup.store.clone())).await;
}
