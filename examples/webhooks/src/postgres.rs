//! The job store and the service's own table on PostgreSQL, with tokio-postgres and without TLS.

use std::io;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::LazyLock;

use deadpool_postgres::tokio_postgres::{Client, Config, Error, NoTls};
use deadpool_postgres::{
    ConfigConnectImpl, Connect, Manager, ManagerConfig, Object, Pool, Transaction,
};
use mtaio_postgres::PostgresJobs;
use mtaio_postgres::driver::{DriverError, Listener, Notifications};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use crate::{AnyError, Delivery};

pub(crate) fn is_url(jobs: &str) -> bool {
    jobs.starts_with("postgres://") || jobs.starts_with("postgresql://")
}

pub(crate) fn open(rt: &impl mtaio::Runtime, url: &str) -> Result<PostgresJobs, AnyError> {
    let listener = Wakeups { driver: DRIVER.as_ref()?, config: url.parse()? };
    Ok(PostgresJobs::builder(pool(url)?).listen_with(listener).build(rt)?)
}

/// The service's own table. It doesn't share the store's pool, so requests can't hold up the renewal of leases.
#[derive(Clone)]
pub(crate) struct Database(Pool);

impl Database {
    pub(crate) fn open(url: &str) -> Result<Self, AnyError> {
        pool(url).map(Self)
    }

    pub(crate) async fn migrate(&self) -> Result<(), AnyError> {
        // One transaction. Without the lock, replicas that start together would race to create the table.
        let sql = "select pg_advisory_xact_lock(hashtext('webhook_events'));
            create table if not exists webhook_events (
                id text primary key,
                customer text not null,
                accepted_at timestamptz not null default now()
            )";
        Ok(self.connection().await?.batch_execute(sql).await?)
    }

    pub(crate) async fn connection(&self) -> Result<Object, AnyError> {
        Ok(self.0.get().await?)
    }
}

/// Records events for billing, once per id.
pub(crate) async fn record(tx: &Transaction<'_>, deliveries: &[Delivery]) -> Result<(), Error> {
    // PostgreSQL's text can't hold a NUL.
    let text = |text: &str| text.replace('\0', "\u{fffd}");
    let (ids, customers): (Vec<_>, Vec<_>) =
        deliveries.iter().map(|delivery| (text(&delivery.event), text(&delivery.customer))).unzip();
    let sql = "insert into webhook_events (id, customer)
        select * from unnest($1::text[], $2::text[]) on conflict do nothing";
    tx.execute(sql, &[&ids, &customers]).await.map(drop)
}

fn pool(url: &str) -> Result<Pool, AnyError> {
    let connector = Connector(DRIVER.as_ref()?);
    let manager = Manager::from_connect(url.parse()?, connector, ManagerConfig::default());
    Ok(Pool::builder(manager).max_size(8).build()?)
}

/// The sockets of tokio-postgres need tokio, and this service also runs on smol, so they get their own thread. A service
/// that only runs on tokio calls `Manager::new` and `listen_with((config, NoTls))` instead.
static DRIVER: LazyLock<io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build());

struct Connector(&'static Runtime);

type Connecting<T> = Pin<Box<dyn Future<Output = T> + Send>>;

impl Connect for Connector {
    fn connect(&self, config: &Config) -> Connecting<Result<(Client, JoinHandle<()>), Error>> {
        let config = config.clone();
        join(self.0.spawn(async move { ConfigConnectImpl { tls: NoTls }.connect(&config).await }))
    }
}

/// Opens the connection on which the store receives wakeups.
struct Wakeups {
    driver: &'static Runtime,
    config: Config,
}

impl Listener for Wakeups {
    fn listen(&self, channel: &str) -> Connecting<Result<Notifications, DriverError>> {
        let (listener, channel) = ((self.config.clone(), NoTls), channel.to_owned());
        join(self.driver.spawn(async move { listener.listen(&channel).await }))
    }
}

/// Nothing cancels the task, so it can only fail by a panic.
fn join<T: Send + 'static>(task: JoinHandle<T>) -> Connecting<T> {
    Box::pin(async { task.await.unwrap_or_else(|error| resume_unwind(error.into_panic())) })
}
