//! `PostgresNode`: leases, claims, cache entries and `Idempotency-Key` records.

mod cache;
mod idempotency;
mod leases;
mod ordering;
mod sweeps;

use std::time::Duration;

use mtaio::{DynRuntime, Runtime, RuntimeExt};
use mtaio_postgres::driver::Pool;
use mtaio_postgres::{PostgresNode, Schema};
use mtaio_smol::Smol;
use mtaio_tokio::Tokio;

use crate::server::{Server, deadpool, sqlx_pool, unique_schema};

/// A timeout that even an overloaded machine does not reach.
const PATIENCE: Duration = Duration::from_mins(1);

/// A TTL that outlasts any test.
const HOUR: Duration = Duration::from_hours(1);

/// A migrated schema, and the runtime and driver of its instances.
struct Setup<'a> {
    rt: DynRuntime,
    server: &'a Server,
    schema: Schema,
    driver: Driver,
}

#[derive(Clone, Copy)]
enum Driver {
    SqlxOnSmol,
    DeadpoolOnTokio,
}

impl<'a> Setup<'a> {
    fn new(driver: Driver, server: &'a Server) -> Self {
        let rt = match driver {
            Driver::SqlxOnSmol => DynRuntime::new(&Smol::global()),
            Driver::DeadpoolOnTokio => {
                DynRuntime::new(&Tokio::current().expect("should run on tokio"))
            }
        };
        let schema = unique_schema();
        server.sql(&schema.migration_sql());
        Self { rt, server, schema, driver }
    }

    fn instance(&self) -> PostgresNode {
        self.instance_at(&self.server.url())
    }

    /// One instance for each default isolation level.
    fn instances(&self) -> [PostgresNode; 3] {
        ["read%5C%20committed", "repeatable%5C%20read", "serializable"].map(|level| {
            let url = self.server.url();
            self.instance_at(&format!("{url}?options=-cdefault_transaction_isolation%3D{level}"))
        })
    }

    fn instance_at(&self, url: &str) -> PostgresNode {
        match self.driver {
            Driver::SqlxOnSmol => self.instance_on(sqlx_pool(url, 3)),
            Driver::DeadpoolOnTokio => self.instance_on(deadpool(url, 3)),
        }
    }

    fn instance_on(&self, pool: impl Pool) -> PostgresNode {
        let builder = PostgresNode::builder(pool).schema(self.schema.clone());
        builder.timeout(PATIENCE).build(&self.rt).expect("valid settings")
    }

    /// Runs statements in which `mtaio.` stands for the schema.
    fn sql(&self, statements: &str) -> String {
        self.server.sql(&statements.replace("mtaio.", &format!("{}.", self.schema.name())))
    }

    async fn until(&self, what: &str, mut is_so: impl AsyncFnMut() -> bool) {
        let end = self.rt.now() + PATIENCE;
        while !is_so().await {
            assert!(self.rt.now() < end, "timed out waiting until {what}");
            self.rt.sleep(Duration::from_millis(10)).await;
        }
    }
}

/// Defines two tests on the shared server for each scenario.
macro_rules! on_both_drivers {
    ($($scenario:ident),* $(,)?) => {$(
        mod $scenario {
            use crate::node::{Driver, Setup};
            use crate::server::Server;

            #[test]
            #[ignore = "needs PostgreSQL"]
            fn sqlx_on_smol() -> anyhow::Result<()> {
                smol::block_on(super::$scenario(&Setup::new(Driver::SqlxOnSmol, Server::shared())))
            }

            #[tokio::test]
            #[ignore = "needs PostgreSQL"]
            async fn deadpool_on_tokio() -> anyhow::Result<()> {
                super::$scenario(&Setup::new(Driver::DeadpoolOnTokio, Server::shared())).await
            }
        }
    )*};
}
use on_both_drivers;

#[tokio::test]
async fn invalid_settings_are_rejected() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let builder = || PostgresNode::builder(deadpool("postgres://127.0.0.1/never_contacted", 1));
    for (builder, message) in [
        (builder().timeout(Duration::ZERO), "invalid `timeout`: 0ns, expected 10 ms to a day"),
        (builder().timeout(25 * HOUR), "invalid `timeout`: 90000s, expected 10 ms to a day"),
        (builder().max_size(0), "invalid `max_size`: 0, expected 1 to 268435456 bytes"),
    ] {
        assert_eq!(
            builder.build(&rt).expect_err("the setting should be rejected").to_string(),
            message
        );
    }
    Ok(())
}
