//! The test suite for stores: the rules in real time, and the random calls on a test clock, with each driver.

mod clock;

use mtaio::Runtime;
use mtaio_jobs::conformance::Suite;
use mtaio_postgres::Schema;
use mtaio_postgres::driver::{Connection, Param, Pool};
use mtaio_smol::Smol;
use mtaio_tokio::Tokio;

use self::clock::TestClock;
use super::{ms, soak, store};
use crate::server::{Server, deadpool, sqlx_pool, unique_schema};

const READ_COMMITTED: &str = "read%5C%20committed";
const REPEATABLE_READ: &str = "repeatable%5C%20read";
const SERIALIZABLE: &str = "serializable";

/// The number of random steps on each new queue. Long runs build up more state. Short ones check delays more strictly,
/// because the model allows any delay once the suite has made its wall clock jump.
const RUNS: [u32; 9] = [40, 40, 40, 40, 40, 100, 100, 200, 400];

/// Returns a migrated schema, and a URL whose sessions are named after it.
fn migrated(isolation: &str) -> (Schema, String) {
    let (server, schema) = (Server::shared(), unique_schema());
    server.sql(&schema.migration_sql());
    let url = format!(
        "{}?application_name={}&options=-cdefault_transaction_isolation%3D{isolation}",
        server.url(),
        schema.name()
    );
    (schema, url)
}

async fn execute(pool: &impl Pool, sql: &str, params: &[Param<'_>]) {
    let mut connection = pool.acquire().await.expect("the server should be up");
    connection.query(sql, params).await.expect("`query` should succeed");
}

async fn matches_the_model<P: Pool>(rt: impl Runtime, isolation: &str, pool: fn(&str) -> P) {
    let (server, (schema, url)) = (Server::shared(), migrated(isolation));
    let clock = TestClock::install(&rt, server, &schema, pool(&server.url()));
    let admin = pool(&server.url());
    let end_sessions = format!(
        "select int8send(count(pg_terminate_backend(pid, 60000))) from pg_stat_activity where application_name = '{}'",
        schema.name()
    );
    let mut current = store(&rt, &schema, pool(&url));
    // A crash during a call ends the store's sessions, wherever they are. Between calls, it would only cost time.
    let mut open = async || {
        if clock.take_interruption() {
            execute(&admin, &end_sessions, &[]).await;
            current = store(&rt, &schema, pool(&url));
        }
        current.clone()
    };
    for steps in (0..soak()).flat_map(|_| RUNS) {
        Suite::new(&clock).steps(steps).times(ms(1_000), ms(300)).check_random(&mut open).await;
    }
}

fn tokio() -> Tokio {
    Tokio::current().expect("should run on tokio")
}

/// The rules test the SQL, so one driver is enough. This isolation level is the hardest for concurrent calls.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn rules() {
    let (rt, (schema, url)) = (tokio(), migrated(SERIALIZABLE));
    let store = store(&rt, &schema, deadpool(&url, 4));
    Suite::new(&rt).times(ms(600), ms(100)).check_rules(store).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn random_calls_with_tokio_postgres() {
    matches_the_model(tokio(), READ_COMMITTED, |url| deadpool(url, 1)).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn random_calls_with_sqlx_on_tokio() {
    matches_the_model(tokio(), REPEATABLE_READ, |url| sqlx_pool(url, 1)).await;
}

#[test]
#[ignore = "needs PostgreSQL"]
fn random_calls_with_sqlx_on_smol() {
    smol::block_on(matches_the_model(Smol::global(), SERIALIZABLE, |url| sqlx_pool(url, 1)));
}
