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
use crate::server::{PgBouncer, Server, deadpool, sqlx_pool, unique_schema};

const READ_COMMITTED: &str = "read%5C%20committed";
const REPEATABLE_READ: &str = "repeatable%5C%20read";
const SERIALIZABLE: &str = "serializable";

/// The number of random steps on each new queue. Long runs build up more state. Short ones check delays more strictly,
/// because the model allows any delay once the suite has made its wall clock jump.
const RUNS: [u32; 9] = [40, 40, 40, 40, 40, 100, 100, 200, 400];

/// How a store reaches the server.
#[derive(Clone, Copy)]
pub(super) enum Route {
    /// With this default isolation level.
    Direct(&'static str),
    PgBouncer,
}

impl Route {
    /// Returns a URL whose sessions are named after the schema, and the pooler that serves it.
    fn open(self, schema: &Schema) -> (String, Option<PgBouncer>) {
        let name = format!("application_name={}", schema.name());
        match self {
            Self::Direct(isolation) => {
                let options = format!("options=-cdefault_transaction_isolation%3D{isolation}");
                (format!("{}?{name}&{options}", Server::shared().url()), None)
            }
            Self::PgBouncer => {
                let pooler = PgBouncer::start(Server::shared());
                (format!("{}?{name}", pooler.url()), Some(pooler))
            }
        }
    }
}

fn migrated() -> Schema {
    let schema = unique_schema();
    Server::shared().sql(&schema.migration_sql());
    schema
}

async fn execute(pool: &impl Pool, sql: &str, params: &[Param<'_>]) {
    let mut connection = pool.acquire().await.expect("the server should be up");
    connection.query(sql, params).await.expect("`query` should succeed");
}

pub(super) async fn matches_the_model<P: Pool>(
    rt: impl Runtime,
    route: Route,
    pool: fn(&str) -> P,
) {
    let server = Server::shared();
    let schema = migrated();
    let (mut url, mut pooler) = route.open(&schema);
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
            drop(pooler.take());
            execute(&admin, &end_sessions, &[]).await;
            (url, pooler) = route.open(&schema);
            current = store(&rt, &schema, pool(&url));
        }
        current.clone()
    };
    for steps in (0..soak()).flat_map(|_| RUNS) {
        Suite::new(&clock).steps(steps).times(ms(1_000), ms(300)).check_random(&mut open).await;
    }
}

pub(super) fn tokio() -> Tokio {
    Tokio::current().expect("should run on tokio")
}

/// The rules test the SQL, so one driver is enough. This isolation level is the hardest for concurrent calls.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn the_store_follows_the_rules_under_serializable_isolation() {
    check_rules(Route::Direct(SERIALIZABLE)).await;
}

pub(super) async fn check_rules(route: Route) {
    let rt = tokio();
    let schema = migrated();
    let (url, _pooler) = route.open(&schema);
    let store = store(&rt, &schema, deadpool(&url, 4));
    Suite::new(&rt).times(ms(600), ms(100)).check_rules(store).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn random_calls_with_tokio_postgres() {
    let route = Route::Direct(READ_COMMITTED);
    matches_the_model(tokio(), route, |url| deadpool(url, 1)).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn random_calls_with_sqlx_on_tokio() {
    let route = Route::Direct(REPEATABLE_READ);
    matches_the_model(tokio(), route, |url| sqlx_pool(url, 1)).await;
}

#[test]
#[ignore = "needs PostgreSQL"]
fn random_calls_with_sqlx_on_smol() {
    let route = Route::Direct(SERIALIZABLE);
    smol::block_on(matches_the_model(Smol::global(), route, |url| sqlx_pool(url, 1)));
}
