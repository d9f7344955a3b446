// Lets deadpool-postgres follow a new password. A pool keeps its first password. So does
// `listen_with((config, NoTls))`, whose wakeups then never return after a disconnect. So give both
// pools and the listener a shared login. It needs the `deadpool-postgres-0_15` feature of
// `mtaio-postgres`.

use std::pin::Pin;

use deadpool_postgres::tokio_postgres::{Client, Config, Error, NoTls};
use deadpool_postgres::{ConfigConnectImpl, Connect, Manager, ManagerConfig, Pool};
use mtaio_postgres::driver::{DriverError, Listener, Notifications};
use tokio::sync::watch;
use tokio::task::JoinHandle;

type Opening<'a, T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'a>>;

/// Send the new `Config` through its channel. Pass a clone to `listen_with`.
#[derive(Clone)]
struct Login(watch::Receiver<Config>);

impl Connect for Login {
    fn connect(&self, _: &Config) -> Opening<'_, (Client, JoinHandle<()>), Error> {
        let config = self.0.borrow().clone();
        Box::pin(async move { ConfigConnectImpl { tls: NoTls }.connect(&config).await })
    }
}

impl Listener for Login {
    fn listen<'a>(&'a self, channel: &'a str) -> Opening<'a, Notifications, DriverError> {
        let config = self.0.borrow().clone();
        Box::pin(async move { (config, NoTls).listen(channel).await })
    }
}

fn pool(login: Login) -> anyhow::Result<Pool> {
    let manager = Manager::from_connect(Config::new(), login, ManagerConfig::default());
    Ok(Pool::builder(manager).max_size(4).build()?)
}
