//! A write that was dropped or has failed takes effect before any later call, or never.

use std::pin::pin;
use std::sync::Arc;

use anyhow::Result;
use futures_channel::oneshot;
use futures_util::future::{join, select};
use mtaio::cache::CacheNode;
use mtaio_postgres::driver::{Connection, DriverError, Param, Pool};
use parking_lot::Mutex;

use super::{Driver, Setup};
use crate::server::{Server, deadpool};

/// A pool whose next statement can be held up on its way to the server.
#[derive(Clone)]
struct Network {
    pool: deadpool_postgres::Pool,
    next: Arc<Mutex<Option<Delay>>>,
}

struct Delay {
    /// Whether the client gets an error meanwhile.
    disconnects: bool,
    arrives: oneshot::Receiver<()>,
    has_run: oneshot::Sender<()>,
}

impl Network {
    fn new(setup: &Setup<'_>) -> Self {
        Self { pool: deadpool(&setup.server.url(), 3), next: Arc::default() }
    }

    /// Holds up the next statement. The returned future delivers it, and waits until the server has run it.
    fn delay_next(&self, disconnects: bool) -> impl Future<Output = ()> + use<> {
        let ((deliver, arrives), (has_run, done)) = (oneshot::channel(), oneshot::channel());
        *self.next.lock() = Some(Delay { disconnects, arrives, has_run });
        async move {
            deliver.send(()).expect("the receiver should be alive");
            done.await.expect("the statement should run");
        }
    }
}

impl Pool for Network {
    type Connection = Self;

    async fn acquire(&self) -> Result<Self, DriverError> {
        Ok(self.clone())
    }

    fn discard(_: Self) {}

    fn max_size(&self) -> usize {
        usize::MAX
    }
}

impl Connection for Network {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        let delay = self.next.lock().take();
        let Some(Delay { disconnects, arrives, has_run }) = delay else {
            return Connection::query(&mut self.pool.acquire().await?, sql, params).await;
        };
        let params: Vec<_> = params.iter().map(leak).collect();
        let (pool, sql) = (self.pool.clone(), sql.to_owned());
        let statement = tokio::spawn(async move {
            arrives.await.map_err(DriverError::other)?;
            let reply = Connection::query(&mut pool.acquire().await?, &sql, &params).await?;
            has_run.send(()).expect("the receiver should be alive");
            Ok(reply)
        });
        if disconnects {
            return Err(DriverError::other("connection reset"));
        }
        statement.await.map_err(DriverError::other)?
    }
}

fn leak(param: &Param<'_>) -> Param<'static> {
    match *param {
        Param::Int(value) => Param::Int(value),
        Param::Bytes(value) => Param::Bytes(value.map(|value| &*value.to_vec().leak())),
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_abandoned_write_that_arrives_late_has_no_effect() -> Result<()> {
    let setup = Setup::new(Driver::DeadpoolOnTokio, Server::shared());
    let network = Network::new(&setup);
    let node = setup.instance_on(network.clone());

    let deliver = network.delay_next(true);
    assert!(node.insert_if(b"key", None, b"failed", None).await.is_err());
    assert!(!node.remove(b"key").await?);
    deliver.await;
    assert_eq!(node.get(b"key").await?, None);

    node.insert(b"key", b"kept", None).await?;
    let deliver = network.delay_next(false);
    // This polls the call once, and drops it.
    drop(select(node.clear(b""), std::future::ready(())).await);
    assert!(node.get(b"key").await?.is_some());
    deliver.await;
    assert!(node.get(b"key").await?.is_some());
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_slow_write_succeeds_although_a_later_one_was_abandoned() -> Result<()> {
    let setup = Setup::new(Driver::DeadpoolOnTokio, Server::shared());
    let network = Network::new(&setup);
    let node = setup.instance_on(network.clone());

    let deliver = network.delay_next(false);
    let (inserted, ()) = join(node.insert_if(b"slow", None, b"value", None), async {
        let _never_delivered = network.delay_next(true);
        assert!(node.insert(b"other", b"value", None).await.is_err());
        node.ping().await.expect("the server should be up");
        deliver.await;
    })
    .await;
    assert!(inserted?);
    assert!(node.get(b"slow").await?.is_some());
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_call_waits_for_an_abandoned_write_that_is_running() -> Result<()> {
    let setup = Setup::new(Driver::DeadpoolOnTokio, Server::shared());
    let node = setup.instance();
    node.insert(b"key", b"old", None).await?;
    let schema = setup.schema.name();
    let mut client = deadpool(&setup.server.url(), 1).get().await?;
    let blocker = client.transaction().await?;
    blocker.batch_execute(&format!("select from {schema}.cache for update")).await?;
    let until_blocked = async |procedure: &str| {
        let query = format!(
            "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and query like 'call \"{schema}\".{procedure}%'"
        );
        setup.until("the call is blocked", async || setup.server.sql(&query) == "1").await;
    };

    drop(select(node.insert(b"key", b"new", None), pin!(until_blocked("cache_write"))).await);
    let (value, committed) = join(node.get(b"key"), async {
        until_blocked("cache_get").await;
        blocker.commit().await
    })
    .await;
    committed?;
    assert_eq!(value?.as_deref(), Some(&b"new"[..]));
    Ok(())
}
