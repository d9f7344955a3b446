//! The permanent errors of an application's own queries, in a policy and in a job's handler.

use std::error::Error;
use std::io::ErrorKind;

use diesel_async::{AsyncConnection, AsyncPgConnection, SimpleAsyncConnection};
use mtaio::GiveUp;
use mtaio_postgres::give_up_if_invalid;
use mtaio_sim::Sim;
use sqlx::{Connection, PgConnection, Row};

use crate::server::{Server, deadpool};

include!("../../../../examples/recipes/retry_sqlx_errors.rs");

#[test]
fn only_outages_are_retried_and_count_as_failures() {
    Sim::run(0, async |rt| {
        let attempts_and_failures = async |error: fn() -> sqlx::Error| {
            let policy = database_policy(&rt);
            let result = policy.run(async |_| Err::<(), _>(error())).await;
            let stats = policy.breaker_stats().expect("the policy should have a breaker");
            (result.expect_err("the call should fail").attempts(), stats.failures)
        };

        let reset = || sqlx::Error::Io(ErrorKind::ConnectionReset.into());
        assert_eq!(attempts_and_failures(reset).await, (3, 3));
        assert_eq!(attempts_and_failures(|| sqlx::Error::PoolTimedOut).await, (3, 3));
        assert_eq!(attempts_and_failures(|| sqlx::Error::RowNotFound).await, (1, 0));
        assert_eq!(attempts_and_failures(|| sqlx::Error::Decode("bad JSON".into())).await, (1, 0));
    });
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn only_the_errors_that_a_query_causes_are_permanent() -> anyhow::Result<()> {
    let mut connection = PgConnection::connect(&Server::shared().url()).await?;
    sqlx::query("create temp table users (id int primary key)").execute(&mut connection).await?;

    let queries = [
        ("select id from users", true),
        ("select 'seven' as id", true),
        ("select null::int as id", true),
        ("select 7 as other", true),
        ("select from where", true),
        ("select missing from users", true),
        ("select 'seven'::int", true),
        ("select (select generate_series(1, 2))", true),
        ("select '{{{{{{{7}}}}}}}'::int[]", true),
        ("insert into users values (7), (7)", true),
        ("do $$ begin raise 'overdrawn'; end $$", true),
        ("do $$ begin raise serialization_failure; end $$", false),
        ("do $$ begin raise deadlock_detected; end $$", false),
        ("do $$ begin raise read_only_sql_transaction; end $$", false),
        ("do $$ begin raise too_many_connections; end $$", false),
        ("select pg_terminate_backend(pg_backend_pid()), pg_sleep(60)", false),
        ("select 7 as id", false), // The connection is closed now.
    ];
    for (query, expected) in queries {
        let row = sqlx::query(query).fetch_one(&mut connection).await;
        let error = row.and_then(|row| row.try_get::<i32, _>("id")).expect_err(query);
        assert_eq!(is_permanent(&error), expected, "{query}: {error:?}");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn with_each_driver_a_handler_gives_up_only_on_invalid_data() -> anyhow::Result<()> {
    let url = Server::shared().url();
    let sqlx = sqlx::PgPool::connect_lazy(&url)?;
    let tokio_postgres = deadpool(&url, 1).get().await?;
    let mut diesel = AsyncPgConnection::establish(&url).await?;

    for (query, expected) in [
        ("do $$ begin raise check_violation; end $$", (true, true)),
        ("select 'seven'::int", (true, true)),
        ("do $$ begin raise 'overdrawn'; end $$", (true, true)),
        ("select from missing", (true, false)),
        ("do $$ begin raise insufficient_privilege; end $$", (true, false)),
        ("do $$ begin raise program_limit_exceeded; end $$", (true, false)),
        ("do $$ begin raise deadlock_detected; end $$", (false, false)),
    ] {
        let found = [
            classify(sqlx::query(query).execute(&sqlx).await.expect_err(query)),
            classify(tokio_postgres.batch_execute(query).await.expect_err(query)),
            classify(diesel.batch_execute(query).await.expect_err(query)),
        ];
        assert_eq!(found, [expected; 3], "{query}");
    }
    Ok(())
}

/// Returns whether the error is permanent, and whether a handler gives up.
fn classify(error: impl Error + Send + Sync + 'static) -> (bool, bool) {
    let is_permanent = is_permanent(&error);
    let error = anyhow::Error::new(error).context("can't store the order");
    let message = format!("{error:#}");

    let error = give_up_if_invalid(error);
    assert_eq!(format!("{error:#}"), message);
    (is_permanent, GiveUp::is_in(&*error))
}
