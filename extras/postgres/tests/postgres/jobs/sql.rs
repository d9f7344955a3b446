//! The functions and the view for SQL.

use mtaio::GiveUp;
use mtaio::time::Backoff;
use mtaio_jobs::{Job, JobExt, JobQueue, JobState, Overlap, Priority};

use super::{Setup, builder, ms, run_all, until};

impl Setup<'_> {
    /// Returns the SQLSTATE and the message with which a statement fails.
    async fn error_of(&self, statement: &str) -> String {
        let query = sqlx::query(sqlx::AssertSqlSafe(self.qualify(statement)));
        let error = query.execute(&self.pool).await.expect_err("the call should fail");
        let error = error.as_database_error().expect("expected a database error");
        format!("{} {}", error.code().unwrap_or_default(), error.message())
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_trigger_commits_its_row_and_its_job_or_neither() -> anyhow::Result<()> {
    let setup = Setup::new();
    setup.sql(
        "create table mtaio.orders (id int);
         create function mtaio.on_order() returns trigger language plpgsql as $$
         begin
           perform mtaio.push('jobs', to_jsonb(new.id), id => 'order ' || new.id, key => 'orders');
           return null;
         end $$;
         create trigger on_order after insert on mtaio.orders for each row execute function mtaio.on_order();
         insert into mtaio.orders values (1), (2), (1)",
    );
    let queue = setup.build(builder().max_jobs(2));
    // A push stores the queue's limits, even if it is rejected.
    assert!(queue.push(&3).await.is_err_and(|error| error.is_full()));

    assert_eq!(
        setup.error_of("insert into mtaio.orders values (3)").await,
        "53400 the queue is full: 2 jobs, expected fewer than 2"
    );
    assert_eq!(setup.rows("orders where id = 3"), 0);
    assert_eq!(setup.sql("select mtaio.try_push('jobs', '3') is null"), "t");
    assert_eq!(run_all(&queue).await?, [1, 2]);

    let id = setup.sql(
        "select mtaio.try_push('jobs', '4', group_name => 'g', priority => 'low', run_at => now() + '1 hour')",
    );
    let job = queue.status(&id).await?;
    assert_eq!((job.state, job.priority), (JobState::Delayed, Priority::Low));
    assert_eq!((job.group.as_deref(), job.payload.as_deref()), (Some("g"), Some(&b"4"[..])));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_push_to_an_unused_queue_warns() -> anyhow::Result<()> {
    let setup = Setup::new();
    setup.build(JobQueue::builder("receipts in use")).counts().await?;
    setup.sql("select mtaio.push('receipts in use', '1'), mtaio.push('reciepts', '1')");
    let log = setup.server.log();
    assert!(log.contains(r#"WARNING:  no program has used the queue "reciepts" yet"#), "{log}");
    assert!(!log.contains(r#"the queue "receipts in use""#), "{log}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn bad_arguments_are_rejected() {
    let setup = Setup::new();
    for (arguments, expected) in [
        ("'', '1'", "22023 invalid `queue`: 0 bytes, expected 1 to 200 bytes"),
        ("'q', null", "22004 the queue and the payload must not be null"),
        ("'q', '1', id => ''", "22023 invalid `id`: 0 bytes, expected 1 to 200 bytes"),
        (
            "'q', '1', key => repeat('ä', 101)",
            "22023 invalid `key`: 202 bytes, expected 1 to 200 bytes",
        ),
        (
            "'q', '1', group_name => ''",
            "22023 invalid `group_name`: 0 bytes, expected 1 to 200 bytes",
        ),
        (
            "'q', '1', priority => 'top'",
            "22023 invalid `priority`: top, expected low, normal or high",
        ),
        (
            "'q', '1', remember => '-1 s'",
            "22023 invalid `remember`: -00:00:01, expected 0 to 100 years",
        ),
        (
            "'q', to_jsonb(repeat('a', 16777216))",
            "22023 the job has 16777218 bytes, expected 16777216 or less",
        ),
    ] {
        assert_eq!(setup.error_of(&format!("select mtaio.try_push({arguments})")).await, expected);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_view_shows_jobs_as_text() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    queue.push(&1).id("done").await?;
    run_all(&queue).await?;
    queue.push(&2).id("\0").key("ä").group("g").priority(Priority::High).await?;
    setup.sql("select mtaio.push('jobs', '3', id => 'in the inbox', run_at => now() + '1 day')");
    assert_eq!(
        setup.sql(
            "select queue, id, state, key = U&'\\00E4', group_name, priority, attempts, run_at > now(), payload
             from mtaio.jobs order by pushed_at"
        ),
        "jobs|done|succeeded|||normal|1||\n\
         jobs|\\x00|waiting|t|g|high|0||2\n\
         jobs|in the inbox|delayed|||normal|0|t|3"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_view_says_why_a_job_is_delayed_and_when_it_died() -> anyhow::Result<()> {
    let (setup, hour) = (Setup::new(), ms(3_600_000));
    let queue = setup.build(builder().backoff(Backoff::constant(hour)));
    for value in 1..=4 {
        queue.push(&value).id(value).await?;
    }
    let last_attempt = parking_lot::Mutex::new(String::new());
    let run = queue.run(1, async |job: Job<u32>| match *job {
        1 => Err(anyhow::anyhow!("try again")),
        2 => Err(job.snooze(hour).into()),
        3 => Ok(job.sleep("nap", hour).await?),
        _ => {
            *last_attempt.lock() = setup.sql("select now()");
            Err(GiveUp::new("no").into())
        }
    });
    run.until_idle().await.into_result()?;
    queue.push(&5).id(5).delay(hour).await?;
    setup.sql("select mtaio.push('jobs', '6', id => '6', run_at => now() + '1 day')");
    let last_attempt = last_attempt.into_inner();
    assert_eq!(
        setup.sql(&format!(
            "select delay_reason, died_at between '{last_attempt}' and now() from mtaio.jobs order by id"
        )),
        "awaiting_retry|\nsnoozed|\nsleeping|\n|t\nscheduled|\nscheduled|"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_view_hides_the_state_of_schedules() -> anyhow::Result<()> {
    let setup = Setup::new();
    let queue = setup.queue();
    let _schedule = queue.schedule("0 0 1 1 *", "yearly", |_| 1).overlap(Overlap::Skip).start()?;
    until(&setup.rt, "the schedule is registered", async || setup.rows("job") == 1).await;
    // The marker that `Overlap::Skip` keeps for a run.
    setup.push_raw("jobs (runs of yearly)", "yearly 2027-01-01T00:00:00Z", 100);
    assert_eq!(setup.rows("job"), 2);
    setup.build(JobQueue::builder("mine (runs of today)")).push(&1).await?;
    assert_eq!(setup.sql("select queue from mtaio.jobs"), "mine (runs of today)");
    Ok(())
}
