//! The test of the promises, on a real server in virtual time.
//!
//! The processes run in the simulator, which stands still during each statement, and the server's clock follows the
//! simulator's. So minutes take seconds, a seed can be replayed, and the machine's load makes no difference. Statements never
//! overlap here: `stress` covers that.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use mtaio::{Runtime, RuntimeExt};
use mtaio_postgres::driver::{Connection, DriverError, Param, Pool};
use mtaio_postgres::{PostgresJobs, Schema};
use mtaio_sim::Sim;

use super::ms;
use crate::server::{Server, deadpool, unique_schema};

const SEEDS: u64 = 4;

/// The clock ticks on each read, since a real one doesn't stand still either.
const INSTALL_CLOCK: &str = "
    create sequence mtaio.test_clock;
    create or replace function mtaio.now_micros() returns bigint language sql as $$ select nextval('mtaio.test_clock') $$";

const SET_CLOCK: &str =
    "select null::bytea from setval('mtaio.test_clock', greatest($1, nextval('mtaio.test_clock')))";

/// A pool, and each of its connections. All of them take turns on one session.
#[derive(Clone)]
struct Lockstep(Arc<Shared>);

struct Shared {
    sim: Sim,
    set_clock: String,
    pool: deadpool_postgres::Pool,
    tokio: tokio::runtime::Runtime,
}

impl Lockstep {
    fn install(sim: &Sim, server: &Server, schema: &Schema) -> Self {
        let qualify = |sql: &str| sql.replace("mtaio.", &format!("{}.", schema.name()));
        server.sql(&schema.migration_sql());
        server.sql(&qualify(INSTALL_CLOCK));
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Self(Arc::new(Shared {
            sim: sim.clone(),
            set_clock: qualify(SET_CLOCK),
            pool: deadpool(&server.url(), 1),
            tokio: tokio.expect("tokio starts"),
        }))
    }
}

impl Pool for Lockstep {
    type Connection = Self;

    async fn acquire(&self) -> Result<Self, DriverError> {
        Ok(self.clone())
    }

    fn discard(_: Self) {}
}

impl Connection for Lockstep {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        let Shared { sim, set_clock, pool, tokio } = &*self.0;
        sim.sleep(ms(1)).await;
        let now = sim.wall_clock().duration_since(UNIX_EPOCH).expect("it is after 1970");
        let reply = tokio.block_on(async {
            let mut session = pool.acquire().await?;
            let now = [Param::Int(Some(now.as_micros() as i64))];
            Connection::query(&mut session, set_clock, &now).await?;
            Connection::query(&mut session, sql, params).await
        });
        sim.sleep(ms(1)).await;
        reply
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_promises_hold() {
    crate::promises::check(SEEDS, &|sim, _| {
        let schema = unique_schema();
        let pool = Lockstep::install(sim, Server::shared(), &schema);
        Box::new(move |host| {
            let builder = PostgresJobs::builder(pool.clone()).schema(schema.clone());
            Arc::new(builder.build(host).expect("the settings are valid"))
        })
    });
}
