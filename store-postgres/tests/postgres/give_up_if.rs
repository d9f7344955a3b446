//! A policy for sqlx's errors, with the predicate from the guide's page on retries.

use std::io::ErrorKind;

use mtaio::policy::{Policy, give_up_if};
use mtaio_sim::Sim;
use sqlx::{Connection, PgConnection, Row};

use crate::server::Server;

include!("../../../examples/recipes/retry_sqlx_errors.rs");

#[test]
fn only_outages_are_retried_and_count_as_failures() {
    Sim::run(0, async |rt| {
        let attempts_and_failures = async |error: fn() -> sqlx::Error| {
            let policy = Policy::standard(&rt, give_up_if(is_permanent));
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
