//! The page's programs: the job that waits for a release that knows its fields, and the test.

mod unknown_fields {
    use std::rc::Rc;
    use std::sync::Arc;

    use mtaio::cache::{Codec, Postcard};
    use mtaio_jobs::{JobQueue, JobQueueBuilder};

    use crate::deploys::app::{self, App, Attempt, Format, refund_of};
    use crate::deploys::fleet::{Process, Release, SECOND, Stage, Sweep, service};
    use crate::deploys::journal::{Fault, Outcome};
    use crate::support::MINUTE;

    recipe!("docs/start/deploying.md#waiting-for-a-release-that-knows-a-field", refund_in_full);

    tokio::task_local! {
        static PROCESS: Process;
    }

    async fn refund_in_full(order: u64) -> anyhow::Result<()> {
        PROCESS.get().perform(order, &refund_of(None)).await;
        Ok(())
    }

    /// The page's job and handler.
    fn old(settings: fn(JobQueueBuilder<Refund>) -> JobQueueBuilder<Refund>) -> Release {
        Rc::new(move |process| {
            let builder = settings(JobQueue::builder(App::new().kind).lease(2 * SECOND));
            let queue = builder.build(&process.host, Arc::clone(&process.store))?;

            let workers = queue.clone();
            let stop = process.stop.clone();
            process.spawn(Box::pin(PROCESS.scope(process.clone(), async move {
                let handler = |job: Job<Refund>| -> Attempt { Box::pin(refund(job)) };
                workers.run(4, handler).until(&stop).await.into_result()?;
                Ok(())
            })));

            let process = process.clone();
            Ok(service(async move |order| {
                process.expect(order, &refund_of(None));
                let job = Refund { order, unknown: Map::new() };
                queue.push(&job).id(order).delay(5 * SECOND).await?;
                Ok(())
            }))
        })
    }

    /// Pushes the field `cents` in the same deploy that adds it.
    fn new(cents: app::Value) -> Release {
        #[derive(serde::Serialize, serde::Deserialize)]
        struct Partial {
            order: u64,
            cents: app::Value,
        }
        Rc::new(move |process| {
            let reads = Format::with_field();
            App::new().start_workers(process, App::new().kind, &reads)?;

            let queue = JobQueue::<Partial>::builder(App::new().kind);
            let queue = queue.build(&process.host, Arc::clone(&process.store))?;
            let process = process.clone();
            Ok(service(async move |order| {
                process.expect(order, &refund_of(cents));
                queue.push(&Partial { order, cents }).id(order).delay(5 * SECOND).await?;
                Ok(())
            }))
        })
    }

    /// Also returns the numbers of delayed and dead jobs, a few minutes after the rollback.
    fn roll_back(old: &Release, new: &Release) -> (Outcome, [u64; 2]) {
        let left = std::cell::Cell::new([0, 0]);
        let outcome = Sweep::in_memory().run(async |fleet| {
            fleet.deploy(&[Rc::clone(old), Rc::clone(new)]).await?;
            fleet.go_through(Stage::Rollback, old, new).await?;
            fleet.idle(4 * MINUTE).await?;

            let counts = fleet.queue()?.counts().await?;
            let [delayed, dead] = left.get();
            left.set([delayed + counts.delayed, dead + counts.dead]);
            Ok(())
        });
        (outcome, left.get())
    }

    #[test]
    fn a_field_can_be_added_and_set_in_one_deploy() {
        let outcome = Sweep::in_memory().run(async |fleet| {
            fleet.deploy(&[old(|queue| queue), new(Some(500))]).await?;
            fleet.idle(MINUTE).await
        });
        outcome.assert_safe();
    }

    #[test]
    fn a_field_that_is_null_delays_no_job_even_after_a_rollback() {
        roll_back(&old(|queue| queue), &new(None)).0.assert_safe();
    }

    #[test]
    fn after_a_rollback_the_jobs_wait_until_max_age() {
        let (outcome, [delayed, dead]) = roll_back(&old(|queue| queue), &new(Some(500)));
        assert!(outcome.findings.iter().all(|finding| finding.fault == Fault::Lost));
        // A job that a crash has interrupted waits too, although its refund was paid.
        assert!(delayed >= outcome.findings.len() as u64);
        assert!(delayed > 0 && dead == 0, "{delayed} delayed and {dead} dead jobs");

        let impatient = old(|queue| queue.max_age(2 * MINUTE));
        let (_, [delayed, dead]) = roll_back(&impatient, &new(Some(500)));
        assert!(delayed == 0 && dead > 0, "{delayed} delayed and {dead} dead jobs");
    }

    #[test]
    fn a_max_age_below_the_delay_kills_a_job_at_its_first_snooze() {
        let outcome = Sweep::in_memory().run(async |fleet| {
            fleet.deploy(&[old(|queue| queue.max_age(4 * SECOND)), new(Some(500))]).await?;
            fleet.idle(MINUTE).await
        });
        outcome.assert_has(Fault::Lost, "refund 500 cents");
    }

    #[test]
    fn the_recipe_needs_json_and_sees_only_its_own_fields() {
        let job = Refund { order: 7, unknown: Map::new() };
        assert!(Postcard.encode(&job, &mut Vec::new()).is_err());

        #[derive(serde::Deserialize)]
        struct Outer {
            #[serde(rename = "payment")]
            _payment: app::WithField,
            #[serde(flatten)]
            unknown: Map<String, Value>,
        }
        let job: Outer = serde_json::from_str(r#"{"payment": {"currency": "EUR"}}"#).unwrap();
        assert!(job.unknown.is_empty());
    }
}

mod safe_pair {
    recipe!("docs/start/deploying.md#testing-a-deploy");
}

mod renamed_step {
    recipe!("docs/start/deploying.md#testing-a-deploy/2", either_release_can_run_any_job);

    #[test]
    fn the_test_finds_the_second_refund() {
        let error = _either_release_can_run_any_job().unwrap_err().to_string();
        assert!(error.contains("paid [None, None], expected [None]"), "{error}");
    }
}

/// This program has the renamed step too, but the first failure involves only the old handler.
mod unknown_field {
    recipe!("docs/start/deploying.md#testing-a-deploy/3", either_release_can_run_any_job);

    #[test]
    fn the_test_finds_the_full_refund() {
        let error = _either_release_can_run_any_job().unwrap_err().to_string();
        assert!(error.contains("[New, Old, Old]: paid [None], expected [Some(500)]"), "{error}");
    }
}
