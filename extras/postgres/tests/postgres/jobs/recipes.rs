//! The guide's recipe for webhooks, and the calls and hooks that the other recipes use.

use mtaio_jobs::{JobExt, JobState};
use mtaio_postgres::JobsInTx;
use parking_lot::Mutex;

use super::{PATIENCE, Setup};

include!("../../../../../examples/recipes/jobs_settle_in_postgres.rs");

const DAY: Duration = Duration::from_hours(24);

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_row_decides_between_the_webhook_and_the_deadline() -> Result<()> {
    let setup = Setup::new();
    setup.sql("create table mtaio.orders (id bigint primary key, state text not null)");
    let options =
        (*setup.pool.connect_options()).clone().options([("search_path", setup.schema.name())]);
    let actions = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&actions);
    let jobs = Jobs::builder(&setup.rt, setup.store.clone())
        .defaults(|queue| queue.lease(PATIENCE))
        // A crash after the commit runs the handler again. So does this error.
        .configure::<Settle>(|queue| queue.backoff(mtaio::time::Backoff::constant(super::ms(5))))
        .register(async |job: Job<Settle>, app| {
            let attempt = job.attempt();
            settle(job, app).await?;
            anyhow::ensure!(attempt > 1, "planted");
            Ok(())
        })
        .register(async move |job: Job<Action>, _| {
            log.lock().push(format!("{:?}", *job));
            anyhow::Ok(())
        });
    let app = Arc::new(App { jobs: jobs.build()?, pool: sqlx::PgPool::connect_lazy_with(options) });
    let pay = async |order| app.jobs.push(&Settle { order, is_paid: true }).await;

    // Order 0 is paid in time, 1 late, 2 never, and the others twice at their deadline.
    for order in 0..12 {
        place_order(&app, order, if order == 0 { DAY } else { Duration::ZERO }).await?;
        if !matches!(order, 1 | 2) {
            pay(order).await?;
            pay(order).await?;
        }
    }
    app.jobs.workers(4, app.clone()).until_idle().await.into_result()?;
    pay(1).await?;
    let deadlines = app.jobs.queue::<Settle>()?.select(JobState::Delayed);
    assert_eq!(deadlines.delay_reason(mtaio_jobs::DelayReason::Scheduled).run_now().await?, 1);
    app.jobs.workers(4, app.clone()).until_empty().await.into_result()?;

    let actions = actions.lock();
    for order in 0..12 {
        let count =
            |name| actions.iter().filter(|action| **action == format!("{name}({order})")).count();
        let counts = ["RequestPayment", "Ship", "Restock", "Refund"].map(count);
        let is_right = matches!(
            (order, counts),
            (0 | 3.., [1, 1, 0, 0]) | (1 | 3.., [1, 0, 1, 1]) | (2, [1, 0, 1, 0])
        );
        assert!(is_right, "order {order}: {counts:?}");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_row_that_violates_a_constraint_does_not_block_its_key() -> Result<()> {
    let setup = Setup::new();
    setup.sql(
        "create table mtaio.orders (id bigint primary key, state text check (state <> 'paid'));
         insert into mtaio.orders values (1, 'open')",
    );
    let options =
        (*setup.pool.connect_options()).clone().options([("search_path", setup.schema.name())]);
    let jobs = Jobs::builder(&setup.rt, setup.store.clone())
        .defaults(|queue| queue.lease(PATIENCE).backoff(mtaio::time::Backoff::constant(DAY)))
        .register(settle)
        .register(async |_: Job<Action>, _| anyhow::Ok(()));
    let app = Arc::new(App { jobs: jobs.build()?, pool: sqlx::PgPool::connect_lazy_with(options) });

    app.jobs.push(&Settle { order: 1, is_paid: true }).id("rejected").key(1).await?;
    app.jobs.push(&Settle { order: 1, is_paid: false }).key(1).await?;
    app.jobs.workers(1, app.clone()).until_idle().await.into_result()?;

    assert_eq!(app.jobs.queue::<Settle>()?.status("rejected").await?.state, JobState::Dead);
    assert_eq!(setup.sql("select state from mtaio.orders"), "expired");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn pushes_in_a_transaction_run_the_hook_and_only_their_snoozes_end() -> Result<()> {
    let setup = Setup::new();
    let jobs = Jobs::builder(&setup.rt, setup.store.clone())
        .before_push(|push| push.set_header("request", "r1"))
        .register(async |job: Job<Action>, ()| match job.id() {
            "sleeps" => anyhow::Ok(job.sleep("nap", DAY).await?),
            _ => Err(job.snooze(DAY).into()),
        })
        .build()?;
    let mut tx = setup.pool.begin().await?;
    jobs.push(&Action::Ship(1)).id("sleeps").in_tx(&mut tx).await?;
    jobs.push_all_in(&mut tx, [jobs.push(&Action::Ship(2)).id("snoozes")]).await?;
    tx.commit().await?;
    jobs.workers(2, ()).until_idle().await.into_result()?;

    let queue = jobs.queue::<Action>()?;
    assert!(queue.end_snooze("snoozes").await? && !queue.end_snooze("sleeps").await?);
    let statuses = queue.statuses(["snoozes", "sleeps", "snoozes", "other"]).await?;
    let states: Vec<_> = statuses.iter().map(|job| job.state).collect();
    assert_eq!(
        states,
        [JobState::Waiting, JobState::Delayed, JobState::Waiting, JobState::Unknown]
    );
    assert!(statuses[..3].iter().all(|job| job.headers["request"] == "r1"));
    Ok(())
}
