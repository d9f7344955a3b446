//! The receipts of the PostgreSQL page, on the memory store.
//!
//! `extras/postgres/tests/postgres/jobs/push_in.rs` tests the transaction on a real server.

#![allow(clippy::explicit_auto_deref, reason = "sqlx needs it, unlike its stand-in")]

use mtaio::RuntimeExt;
use mtaio::time::timeout;

use self::mtaio_postgres::Migrate;
use super::simulated::{call, net, sim, simulate, sleep, store};
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service};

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

#[test]
fn no_receipt_is_sent_for_an_order_that_is_rolled_back() {
    simulate(async || {
        let jobs = open(&sim(), "postgres://shop").await?;
        let _workers = sim().spawn(jobs.workers(1, PgPool::new()).into_future());
        let pool = PgPool::new();

        COMMITS.inject(Fault::Fail, 1..=1);
        place_order(&jobs, &pool, 1).await.unwrap_err();
        COMMITS.hang_once();
        timeout(&sim(), 2 * SECOND, place_order(&jobs, &pool, 2)).await.unwrap_err();
        place_order(&jobs, &pool, 3).await?;

        sleep(MINUTE).await;
        assert_eq!(MAILER.called(), [3]);
        Ok(())
    });
}

#[test]
fn an_order_that_commits_after_its_caller_has_left_gets_its_receipt() {
    simulate(async || {
        let jobs = open(&sim(), "postgres://shop").await?;
        let _workers = sim().spawn(jobs.workers(1, PgPool::new()).into_future());
        COMMITS.start_incident(Fault::CommitAfter(10 * SECOND));
        timeout(&sim(), 2 * SECOND, place_order(&jobs, &PgPool::new(), 1)).await.unwrap_err();

        sleep(5 * SECOND).await;
        assert!(MAILER.called().is_empty(), "the receipt should wait for the commit");
        sleep(MINUTE).await;
        assert_eq!(MAILER.succeeded(), [1]);
        Ok(())
    });
}

#[test]
fn no_receipt_is_retried_when_orders_arrive_at_twice_the_mailers_capacity() {
    simulate(async || {
        let capacity = Capacity { concurrency: 1, latency: 2 * SECOND };
        MAILER.set_capacity(capacity);
        let jobs = open(&sim(), "postgres://shop").await?;
        let _workers = sim().spawn(jobs.workers(16, PgPool::new()).into_future());

        // The backlog grows to 100 s, which is longer than the timeout.
        for order in 0..100 {
            place_order(&jobs, &PgPool::new(), order).await?;
            sleep(capacity.interval() / 2).await;
        }

        sleep(2 * MINUTE).await;
        assert_eq!((MAILER.called().len(), MAILER.succeeded().len()), (100, 100));
        Ok(())
    });
}

#[test]
fn stalls_of_the_worker_lose_no_receipt() {
    simulate(async || {
        let host = net().host("worker");
        let jobs = open(&host, "postgres://shop").await?;
        let _workers = host.spawn(jobs.workers(1, PgPool::new()).into_future());
        for order in 0..2 {
            MAILER.hang_once();
            place_order(&jobs, &PgPool::new(), order).await?;
            sleep(5 * SECOND).await;
            host.stall(5 * MINUTE);
            sleep(10 * MINUTE).await;
        }
        assert_eq!(MAILER.called(), [0, 0, 1, 1]);
        assert_eq!(MAILER.succeeded(), [0, 1]);
        Ok(())
    });
}

mod sqlx {
    use anyhow::Result;
    use mtaio::RuntimeExt;
    use mtaio_jobs::store::{JobStore, NewJob, QueueInfo};

    use super::{COMMITS, sim, store};

    /// Holds its pushes until the commit, so dropping it rolls them back.
    #[derive(Default)]
    pub(crate) struct Transaction(pub(super) Vec<(QueueInfo, NewJob)>);

    /// The pool, its options and a query, all of which succeed.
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

        pub(super) async fn begin(&self) -> Result<Box<Transaction>> {
            Ok(Box::default())
        }

        pub(super) fn bind(self, _value: i64) -> Self {
            self
        }

        pub(super) async fn execute(self, _transaction: &mut Transaction) -> Result<()> {
            Ok(())
        }
    }

    impl Transaction {
        pub(super) async fn commit(self) -> Result<()> {
            let publish = async move {
                for (queue, job) in self.0 {
                    store().push(&queue, job).await.unwrap();
                }
            };
            COMMITS.write_on(&sim(), 0, Box::new(|| sim().spawn(publish).detach())).await
        }
    }
}

mod mtaio_postgres {
    use anyhow::Result;
    use mtaio_jobs::{MemoryStore, Push};

    use super::sqlx::Transaction;
    use super::{PgPool, Receipt};

    pub(super) struct PostgresJobs;

    impl PostgresJobs {
        pub(super) fn builder(_pool: PgPool) -> Self {
            Self
        }

        pub(super) fn listen(self) -> Self {
            self
        }

        pub(super) fn build<R>(self, _rt: &R) -> Result<MemoryStore> {
            Ok(super::store())
        }
    }

    pub(super) trait Migrate {
        async fn migrate(&self) -> Result<()> {
            Ok(())
        }
    }

    impl Migrate for MemoryStore {}

    pub(super) trait PushInTx {
        async fn in_tx(self, transaction: &mut Transaction) -> Result<()>;
    }

    impl PushInTx for Push<'_, Receipt> {
        async fn in_tx(self, transaction: &mut Transaction) -> Result<()> {
            let (queue, job) = self.into_new_job()?;
            transaction.0.push((queue.clone(), job));
            Ok(())
        }
    }
}
