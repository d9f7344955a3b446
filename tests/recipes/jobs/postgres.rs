//! The receipts of the PostgreSQL page, on the memory store.
//!
//! `store-postgres/tests/postgres/jobs/push_in.rs` tests the transaction on a real server.

#![allow(clippy::explicit_auto_deref, reason = "sqlx needs it, unlike its stand-in")]

use mtaio::RuntimeExt;

use self::mtaio_postgres::Migrate;
use super::simulated::{call, sim, simulate, sleep};
use crate::support::{Fault, MINUTE, Service};

recipe!("docs/jobs/postgres.md#postgresql", send);

const MAILER: Service = Service("mailer");
const COMMITS: Service = Service("commits");

async fn send(receipt: Job<Receipt>, _pool: PgPool) -> anyhow::Result<()> {
    call(MAILER, receipt.order.unsigned_abs()).await
}

#[test]
fn each_receipt_is_sent_after_an_outage_of_the_mailer() {
    simulate(async || {
        let jobs = open(&sim(), "postgres://shop").await?;
        let _workers = sim().spawn(jobs.workers(1, PgPool::new()).into_future());
        for (order, fault) in (1..).zip([Fault::Hang, Fault::Fail, Fault::Hang]) {
            MAILER.start_incident(fault);
            place_order(&jobs, &PgPool::new(), order).await?;
            sleep(MINUTE).await;
            MAILER.recover();
            sleep(5 * MINUTE).await;
        }
        assert_eq!(MAILER.succeeded(), [1, 2, 3]);
        assert_eq!(COMMITS.succeeded().len(), 3, "a real push only takes effect at the commit");
        Ok(())
    });
}

#[test]
fn receipts_that_always_fail_delay_no_other() {
    simulate(async || {
        MAILER.poison(Fault::Fail, 0..5);
        let jobs = open(&sim(), "postgres://shop").await?;
        let _workers = sim().spawn(jobs.workers(1, PgPool::new()).into_future());
        for order in 0..10 {
            place_order(&jobs, &PgPool::new(), order).await?;
            sleep(MINUTE).await;
        }
        assert_eq!(MAILER.succeeded(), [5, 6, 7, 8, 9]);
        Ok(())
    });
}

mod sqlx {
    use anyhow::Result;

    /// The pool, its options, a transaction and a query, all of which succeed.
    #[derive(Clone)]
    pub(crate) struct Database;

    pub(super) mod postgres {
        pub(crate) use super::{Database as PgPool, Database as PgPoolOptions};
    }

    pub(super) fn query(_sql: &str) -> Database {
        Database
    }

    impl Database {
        pub(super) fn new() -> Self {
            Self
        }

        pub(super) fn max_connections(self, _limit: u32) -> Self {
            self
        }

        pub(super) async fn connect(self, _url: &str) -> Result<Self> {
            Ok(self)
        }

        pub(super) async fn begin(&self) -> Result<Box<Self>> {
            Ok(Box::new(Self))
        }

        pub(super) fn bind(self, _value: i64) -> Self {
            self
        }

        pub(super) async fn execute(self, _transaction: &mut Self) -> Result<()> {
            Ok(())
        }

        pub(super) async fn commit(self) -> Result<()> {
            super::call(super::COMMITS, 0).await
        }
    }
}

mod mtaio_postgres {
    use anyhow::Result;
    use mtaio_jobs::MemoryStore;

    use super::PgPool;

    pub(super) struct PostgresJobs;

    impl PostgresJobs {
        pub(super) fn builder(_pool: PgPool) -> Self {
            Self
        }

        pub(super) fn listen(self) -> Self {
            self
        }

        pub(super) fn build<R>(self, _rt: &R) -> Result<MemoryStore> {
            Ok(MemoryStore::new())
        }
    }

    pub(super) trait Migrate {
        async fn migrate(&self) -> Result<()> {
            Ok(())
        }
    }

    impl Migrate for MemoryStore {}

    pub(super) trait PushInTx: IntoFuture + Sized {
        fn in_tx(self, _transaction: &mut PgPool) -> Self::IntoFuture {
            self.into_future()
        }
    }

    impl<T: IntoFuture> PushInTx for T {}
}
