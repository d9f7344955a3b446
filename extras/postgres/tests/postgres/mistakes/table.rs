//! Each component returns an error with the cause of a mistake, or logs it.

use std::cell::RefCell;
use std::fs;
use std::pin::pin;

use anyhow::{Context, Result, ensure};
use futures_util::future::select;
use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, Json};
use mtaio::time::timeout;
use mtaio_jobs::{Job, JobExt, JobQueue};
use mtaio_postgres::driver::Pool;
use mtaio_postgres::{PostgresJobs, PostgresNode, Schema};
use mtaio_test::log::Recorder;
use mtaio_test::postgres::unique_name;
use mtaio_tokio::Tokio;
use serde_json::{Value, json};

use super::instance::Component::{
    self, Claim, Idempotency, LeaderElection, Lock, NearCache, Node, Push, SharedCache, Wait,
    Workers,
};
use super::instance::{FINISHED_JOB, Instance};
use super::{DRIVERS, Driver, PATIENCE, backoff, check_all, lines, until};
use crate::server::{Server, deadpool, sqlx_pool};

const ALL: &[Component] =
    &[Push, Workers, Wait, Lock, LeaderElection, Claim, Idempotency, Node, SharedCache, NearCache];

const WRITERS: &[Component] =
    &[Push, Workers, Lock, LeaderElection, Claim, Idempotency, Node, SharedCache, NearCache];

/// These wait for the store's own timeout, and get its error.
const PATIENT: &[Component] = &[Push, Workers, Wait, Node];

/// These wait for a second, so only the store's warning can explain a timeout.
const IMPATIENT: &[Component] = &[Lock, LeaderElection, Claim, Idempotency, SharedCache, NearCache];

/// Every value contains it, and no warning may.
const SECRET: &str = "confidential";

/// The drivers and components of some cells, and the text that names their cause.
type Row = (&'static [Driver], &'static [Component], &'static str);

/// Defines a test for each mistake.
macro_rules! table {
    ($($name:ident: $mistake:ident => $rows:expr;)*) => {$(
        #[test]
        #[ignore = "needs PostgreSQL"]
        fn $name() -> Result<()> {
            check(Mistake::$mistake, &$rows)
        }
    )*};
}

table! {
    a_wrong_password_is_reported: WrongPassword => [
        (DRIVERS, ALL, "password authentication failed"),
    ];
    a_missing_grant_on_the_schema_is_reported: NoSchemaGrant => [
        (DRIVERS, ALL, "permission denied for schema"),
    ];
    a_missing_grant_on_the_tables_is_reported: NoTableGrants => [
        (DRIVERS, ALL, "permission denied for table"),
    ];
    a_read_only_server_is_reported: ReadOnly => [
        (DRIVERS, ALL, "read-only"),
    ];
    a_full_disk_is_reported: FullDisk => [
        (DRIVERS, WRITERS, "No space left on device"),
    ];
    // sqlx retries this error without reporting it, so we can only list it as a possible cause.
    a_server_without_free_connections_is_reported: ConnectionLimit => [
        (&[Driver::Deadpool], ALL, "too many connections for role"),
        (&[Driver::Sqlx], PATIENT, "the server has too many connections"),
        (&[Driver::Sqlx], IMPATIENT, "connections have run out"),
    ];
    a_pool_that_handlers_have_used_up_is_reported: SharedPool => [
        (DRIVERS, PATIENT, "all pooled connections are in use"),
        (DRIVERS, IMPATIENT, "connections have run out"),
    ];
    a_changed_type_is_reported: ChangedType => [
        (DRIVERS, &[Workers, Wait, SharedCache], "expected a string"),
        (DRIVERS, &[NearCache], "`schema`"),
    ];
    caches_that_share_a_namespace_are_reported: SharedNamespace => [
        (DRIVERS, &[SharedCache], "expected a string"),
        (DRIVERS, &[NearCache], "`schema`"),
    ];
    an_oversized_value_is_reported: Oversized => [
        (DRIVERS, &[Push], "expected 262144 or less"),
        (DRIVERS, &[Workers], "expected 65536 or fewer"),
        (DRIVERS, &[Claim], "expected 256 or less"),
        (DRIVERS, &[Idempotency, Node, SharedCache, NearCache], "expected 100000 or less"),
    ];
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mistake {
    WrongPassword,
    NoSchemaGrant,
    NoTableGrants,
    ReadOnly,
    FullDisk,
    ConnectionLimit,
    /// The service's handlers hold every connection of the store's pool.
    SharedPool,
    /// An earlier release has stored another type.
    ChangedType,
    /// A cache of another type has the same namespace.
    SharedNamespace,
    Oversized,
}

/// Fails each write with the error of a full disk.
const FILL_DISK: &str = "
    create function no_space() returns trigger language plpgsql as $$ begin
      raise disk_full using message = 'could not extend file: No space left on device';
    end $$;
    do $$ declare name text; begin
      for name in select tablename from pg_tables where schemaname = 'mtaio' loop
        execute format(
          'create trigger no_space before insert or update on mtaio.%I
           for each row execute function no_space()', name);
      end loop;
    end $$";

const REQUIRE_PASSWORD: &str = "
    host all app 127.0.0.1/32 password
    host all all 127.0.0.1/32 trust
";

#[derive(Debug)]
struct Cell {
    mistake: Mistake,
    driver: Driver,
    component: Component,
    cause: &'static str,
    name: String,
}

/// Without this, a cell could pass because its component never works.
#[test]
#[ignore = "needs PostgreSQL"]
fn without_a_mistake_every_component_works() {
    let server = start_server();
    check_all(ALL, async |&component, rt, _| {
        let name = unique_name("cell");
        store_earlier_data(rt, &server, &name, component, &json!(SECRET)).await?;
        let pool = deadpool(&server.url_as("app"), 1);
        let instance = Instance::new(rt, pool, &name, SECRET, Some(PATIENCE))?;

        // `IdempotencyLayer` waits only a second, which includes the connect.
        Ok(timeout(rt, PATIENCE, instance.until_served(component)).await?)
    });
}

fn check(mistake: Mistake, rows: &[Row]) -> Result<()> {
    let mut cells = Vec::new();
    for &(drivers, components, cause) in rows {
        for &driver in drivers {
            let cell =
                |&component| Cell { mistake, driver, component, cause, name: mistake.name() };
            cells.extend(components.iter().map(cell));
        }
    }

    let server = start_server();
    let earlier = match mistake {
        Mistake::ChangedType | Mistake::SharedNamespace => json!({ "text": SECRET }),
        _ => json!(SECRET),
    };
    check_all(&cells, async |cell, rt, _| {
        store_earlier_data(rt, &server, &cell.name, cell.component, &earlier).await
    });
    mistake.configure(&server)?;

    // The server checks the password only for `Mistake::WrongPassword`.
    let url = server.url_as("app:wrong");
    check_all(&cells, async |cell, rt, log| match cell.driver {
        Driver::Deadpool => cell.check(rt, deadpool(&url, 1), log).await,
        Driver::Sqlx => cell.check(rt, sqlx_pool(&url, 1), log).await,
    });
    Ok(())
}

/// Starts a server whose default schema belongs to the role `app`.
fn start_server() -> Server {
    let server = Server::start();
    server.sql("create role app login; grant create on database postgres to app");
    server.sql(&format!("set role app; {}", Schema::default().migration_sql()));
    server
}

impl Mistake {
    /// Returns a name for a cell's queue, lease and namespace.
    fn name(self) -> String {
        match self {
            Self::SharedNamespace => "shared".to_owned(),
            _ => unique_name("cell"),
        }
    }

    /// Makes the mistake, if it is one on the server.
    fn configure(self, server: &Server) -> Result<()> {
        let statement = match self {
            Self::WrongPassword => {
                fs::write(server.sql("show hba_file"), REQUIRE_PASSWORD)?;
                server.kill();
                server.restart();
                "alter role app password 'right'"
            }
            Self::NoSchemaGrant => "revoke usage on schema mtaio from app",
            Self::NoTableGrants => "revoke all on all tables in schema mtaio from app",
            Self::ReadOnly => "alter role app set default_transaction_read_only = on",
            Self::FullDisk => FILL_DISK,
            Self::ConnectionLimit => "alter role app connection limit 0",
            Self::SharedPool | Self::ChangedType | Self::SharedNamespace | Self::Oversized => {
                return Ok(());
            }
        };
        server.sql(statement);
        Ok(())
    }
}

impl Cell {
    async fn check(&self, rt: &Tokio, pool: impl Pool + Clone, log: &Recorder) -> Result<()> {
        let _held = match self.mistake {
            Mistake::SharedPool => Some(pool.acquire().await?),
            _ => None,
        };
        let value = SECRET.repeat(if self.mistake == Mistake::Oversized { 25_000 } else { 1 });
        // The default timeouts, if they are what fails the calls.
        let times_out = matches!(
            (self.mistake, self.driver),
            (Mistake::SharedPool, _) | (Mistake::ConnectionLimit, Driver::Sqlx)
        );
        let limit = (!times_out).then_some(PATIENCE);
        let instance = Instance::new(rt, pool, &self.name, &value, limit)?;

        let last_error = RefCell::new(String::new());
        let keep_calling = async {
            let mut delays = backoff();
            while !last_error.borrow().contains(self.cause) {
                if let Err(error) = instance.call(self.component).await {
                    last_error.replace(format!("{error:#}"));
                }
                rt.sleep(delays()).await;
            }
        };
        let logged = until(rt, || lines(log).iter().any(|line| line.contains(self.cause)));
        let reported =
            timeout(rt, PATIENCE, select(pin!(keep_calling), pin!(logged))).await.map(drop);
        reported.with_context(|| format!("returned {:?}", last_error.borrow()))?;

        ensure!(!lines(log).concat().contains(SECRET), "no warning should quote a value");
        Ok(())
    }
}

/// Stores what `component` will read, as the superuser.
async fn store_earlier_data(
    rt: &Tokio,
    server: &Server,
    name: &str,
    component: Component,
    value: &Value,
) -> Result<()> {
    let pool = deadpool(&server.url(), 1);
    let store = PostgresJobs::builder(pool.clone()).timeout(PATIENCE).build(rt)?;
    let queue = JobQueue::<Value>::builder(name).build(rt, store)?;

    match component {
        Workers => drop(queue.push(value).await?),
        Wait => {
            queue.push(value).id(FINISHED_JOB).await?;
            let workers = queue.run(1, async |job: Job<Value>| job.set_result(value));
            workers.until_idle().await.into_result()?;
        }
        SharedCache | NearCache => {
            let node = PostgresNode::builder(pool).timeout(PATIENCE).build(rt)?;
            let cache = DistributedCache::<u64, Value>::builder().node("postgres", node);
            let cache = cache.namespace(name).node_timeout(PATIENCE).codec(Json).build(rt)?;
            cache.insert(&0, value).await?;
        }
        _ => {}
    }
    Ok(())
}
