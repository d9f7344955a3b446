//! Which commits notify.

use sqlx::postgres::PgListener;

use super::{Setup, begin_commit, builder, request_wakeup};
use crate::jobs::{PATIENCE, run_all};
use crate::server::Server;

/// Receives the notifications of a schema.
struct Observer<'a>(&'a Setup<'a>, PgListener);

impl<'a> Observer<'a> {
    async fn start(setup: &'a Setup<'a>) -> anyhow::Result<Self> {
        let mut listener = PgListener::connect(&setup.server.url()).await?;
        listener.listen(&format!("mtaio_{}", setup.schema.name())).await?;
        Ok(Self(setup, listener))
    }

    /// Returns how many have been sent since the last call.
    async fn count(&mut self) -> anyhow::Result<usize> {
        self.0.execute(&format!("notify mtaio_{}, 'end'", self.0.schema.name())).await?;
        let mut count = 0;
        while self.1.recv().await?.payload() != "end" {
            count += 1;
        }
        Ok(count)
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn only_the_first_commit_after_a_request_notifies() -> anyhow::Result<()> {
    let (setup, other_schema) = (Setup::new(), Setup::new());
    let (push, mut observer) = ("select mtaio.push('jobs', '1')", Observer::start(&setup).await?);
    setup.execute(push).await?;
    setup.execute("select mtaio.poll(3, '[]')").await?;
    setup.execute(push).await?;
    assert_eq!(observer.count().await?, 0, "a commit should not notify without a request");

    request_wakeup(&setup).await?;
    request_wakeup(&other_schema).await?;
    other_schema.execute(push).await?;
    setup.execute(&format!("begin; {push}; rollback")).await?;
    assert_eq!(observer.count().await?, 0);
    for _ in 0..20 {
        setup.execute(&format!("{push} from generate_series(1, 3)")).await?;
    }
    assert_eq!(observer.count().await?, 1);

    request_wakeup(&setup).await?;
    setup.push_raw("jobs", "of a client of version 1", 1_000);
    assert_eq!(observer.count().await?, 1);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn frequent_requests_do_not_line_up_notifiers_behind_a_slow_commit() -> anyhow::Result<()> {
    let setup = Setup::new();
    let mut observer = Observer::start(&setup).await?;
    request_wakeup(&setup).await?;
    let slow = begin_commit(&setup, "jobs").await?;
    for _ in 0..8 {
        request_wakeup(&setup).await?;
        setup.execute("select mtaio.push('jobs', '1')").await?;
    }
    slow.commit().await?;
    assert_eq!(observer.count().await?, 1);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_call_notifies_if_it_leaves_work_for_idle_workers() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (queue, mut observer) = (setup.queue(), Observer::start(&setup).await?);
    let mut expect = async |what: &str, count: usize| {
        assert_eq!(observer.count().await?, count, "{what}");
        request_wakeup(&setup).await
    };
    expect("nothing", 0).await?;
    queue.push(&1).await?;
    expect("a push", 1).await?;
    queue.counts().await?;
    expect("a read", 0).await?;
    run_all(&queue).await?;
    expect("running the only job", 0).await?;

    queue.push(&2).id("soon").delay(PATIENCE * 2).await?;
    expect("the earliest delayed job", 1).await?;
    queue.push(&3).delay(PATIENCE * 3).await?;
    expect("a later one", 0).await?;
    queue.pause().await?;
    queue.push(&4).key("k").await?;
    queue.push(&5).key("k").await?;
    expect("pushes to a paused queue", 0).await?;
    queue.resume().await?;
    expect("a resume", 1).await?;

    let run = queue.run(1, async |_| anyhow::Ok(()));
    run.until_idle().await.into_result()?;
    expect("taking the successor in a key right away", 0).await?;
    queue.run_now("soon").await?;
    expect("running a delayed job now", 1).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_transaction_that_has_pushed_can_be_prepared() -> anyhow::Result<()> {
    let server = Server::start();
    server.sql("alter system set max_prepared_transactions = 2");
    server.kill();
    server.restart();
    let setup = Setup::on(&server);
    let (queue, mut observer) = (setup.build(builder()), Observer::start(&setup).await?);
    request_wakeup(&setup).await?;
    setup.sql("begin; select mtaio.push('jobs', '1'); prepare transaction 'order'");
    setup.sql("commit prepared 'order'");
    assert_eq!(observer.count().await?, 0);
    queue.push(&2).await?;
    assert_eq!(observer.count().await?, 1, "the store's own calls should still notify");
    assert_eq!(run_all(&queue).await?, [1, 2]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_busy_queue_leaves_the_wakeups_of_other_queues() -> anyhow::Result<()> {
    let setup = Setup::new();
    let mut observer = Observer::start(&setup).await?;
    for _ in 0..2 {
        request_wakeup(&setup).await?;
        for (queue, count) in [("other", 1), ("other", 0), ("jobs", 1), ("other", 0), ("jobs", 0)] {
            setup.execute(&format!("select mtaio.push('{queue}', '1')")).await?;
            assert_eq!(observer.count().await?, count, "{queue}");
        }
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_transaction_notifies_each_queue_that_it_pushes_to() -> anyhow::Result<()> {
    let setup = Setup::new();
    let mut observer = Observer::start(&setup).await?;
    request_wakeup(&setup).await?;
    setup.execute("select mtaio.push('other', '1'), mtaio.push('jobs', '1')").await?;
    assert_eq!(observer.count().await?, 2);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_commit_that_yields_to_another_notifier_leaves_the_request() -> anyhow::Result<()> {
    let setup = Setup::new();
    let (push, mut observer) = ("select mtaio.push('jobs', '1')", Observer::start(&setup).await?);
    request_wakeup(&setup).await?;
    let slow = begin_commit(&setup, "other").await?;
    setup.execute(push).await?;
    slow.rollback().await?;
    assert_eq!(observer.count().await?, 0);
    setup.execute(push).await?;
    assert_eq!(observer.count().await?, 1);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn wakeups_are_armed_unless_a_poll_could_miss_a_silent_commit() -> anyhow::Result<()> {
    let setup = Setup::new();
    let poll = r#"mtaio.poll(4, '{"queues": [], "listens": true, "horizon": 0}')"#;
    let is_armed = format!("select convert_from({poll}, 'UTF8')::json->'is_armed'");
    let silent = begin_commit(&setup, "jobs").await?;
    assert_eq!(setup.sql(&is_armed), "false");
    silent.commit().await?;
    assert_eq!(setup.sql(&is_armed), "true");
    assert_eq!(setup.sql(&format!("begin isolation level repeatable read; {is_armed}")), "false");
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_take_arms_wakeups_and_counts_the_silent_commits_once_they_have_ended()
-> anyhow::Result<()> {
    let setup = Setup::new();
    let take = r#"mtaio._run_call(4, '{"op": "take", "queue": "jobs", "settings": {"lease": 3600000000, "max_jobs": 9},
        "outcomes": [], "limit": 9, "wants_overruled": true, "rearms": true}')"#;
    // Returns the count, and whether the take has written anything.
    let rearm = || {
        setup.sql(&format!(
        "select convert_from({take}, 'UTF8')::json->'silent_commits', pg_current_xact_id_if_assigned() is not null"
    ))
    };

    request_wakeup(&setup).await?;
    setup.execute("select mtaio.push('jobs', '1')").await?;
    assert_eq!(rearm(), "0|t");
    assert!(setup.is_wakeup_requested().await);
    assert_eq!(rearm(), "0|f", "the take that loses the race should write nothing");

    setup.execute("select mtaio.push('other', '1')").await?;
    assert_eq!(rearm(), "null|f", "an empty take should leave the request to a poll");

    let silent = begin_commit(&setup, "other").await?;
    setup.execute("select mtaio.push('jobs', '2')").await?;
    assert_eq!(rearm(), "null|t");
    silent.commit().await?;
    assert_eq!(rearm(), "1|f");
    Ok(())
}
