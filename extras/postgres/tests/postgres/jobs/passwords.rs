//! The password changes while the store runs.

use std::fs;

use anyhow::Result;
use mtaio::{RuntimeExt, Task};
use mtaio_jobs::Job;
use mtaio_postgres::driver::Pool as DriverPool;
use mtaio_postgres::{PostgresJobs, PostgresJobsBuilder};
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_tokio::Tokio;

use super::{PATIENCE, builder, ms, until};
use crate::server::{Server, sqlx_pool};

mod guide {
    include!("../../../../../examples/recipes/postgres_deadpool_password.rs");

    /// Returns a pool and a listener, and a function that gives them another URL.
    pub(super) fn open(
        url: &str,
    ) -> anyhow::Result<(Pool, impl Listener + use<>, impl Fn(&str) + use<>)> {
        let (sender, receiver) = watch::channel(url.parse()?);
        let change = move |url: &str| drop(sender.send_replace(url.parse().expect("valid URL")));
        let login = Login(receiver);
        Ok((pool(login.clone())?, login, change))
    }
}

const REQUIRE_PASSWORD: &str = "
    host all app 127.0.0.1/32 password
    host all all 127.0.0.1/32 trust
";

/// A server whose role `app` has the password `old`.
struct Database {
    rt: Tokio,
    server: Server,
}

impl Database {
    fn start() -> Result<Self> {
        let server = Server::start();
        fs::write(server.sql("show hba_file"), REQUIRE_PASSWORD)?;
        server.sql("create role app superuser login password 'old'");
        server.kill();
        server.restart();
        Ok(Self { rt: Tokio::current()?, server })
    }

    fn url(&self, password: &str) -> String {
        self.server.url_as(&format!("app:{password}"))
    }

    /// Runs a worker until the task is dropped, and waits until it listens.
    async fn work(&self, store: PostgresJobsBuilder<impl DriverPool>) -> Result<Task<()>> {
        let store = store.timeout(PATIENCE).poll_interval(ms(100)).build(&self.rt)?;
        store.migrate().await?;
        let queue = builder().build(&self.rt, store)?;
        let work = async move { drop(queue.run(1, async |_: Job<u32>| anyhow::Ok(())).await) };
        let worker = self.rt.spawn(work);
        self.until_listening().await;
        Ok(worker)
    }

    fn is_listening(&self) -> bool {
        self.server.sql("select count(*) from pg_stat_activity where query ~* '^listen '") != "0"
    }

    async fn until_listening(&self) {
        until(&self.rt, "the store listens", async || self.is_listening()).await;
    }

    fn change_password(&self) {
        self.server.sql("alter role app password 'new'");
    }

    /// Ends the sessions of `app` that meet a condition, and waits until they are gone.
    async fn disconnect(&self, condition: &str) {
        let sessions = format!("from pg_stat_activity where usename = 'app' and {condition}");
        let ended = self.server.sql(&format!(
            "select coalesce(string_agg(pid::text, ','), '0') \
             from (select pid, pg_terminate_backend(pid) {sessions}) ended"
        ));
        let left = format!("select count(*) from pg_stat_activity where pid in ({ended})");
        until(&self.rt, "the sessions have ended", async || self.server.sql(&left) == "0").await;
    }

    async fn runs_a_job(&self) {
        self.server.sql("select mtaio.push('jobs', '1')");
        let done = "select count(*) from mtaio.jobs where state = 'succeeded'";
        until(&self.rt, "the job has run", async || self.server.sql(done) == "1").await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_fixed_config_never_listens_again_and_the_warning_names_the_login_once() -> Result<()> {
    let log = Recorder::new(|metadata| metadata.target() == "mtaio::postgres");
    let _guard = set_subscriber(log.clone());
    let database = Database::start()?;
    let (pool, _, change) = guide::open(&database.url("old"))?;
    let listener = crate::server::listener(&database.url("old"));
    let _worker = database.work(PostgresJobs::builder(pool).listen_with(listener)).await?;

    database.change_password();
    change(&database.url("new"));
    database.disconnect("query ~* '^listen '").await;
    let rejections = || database.server.log().matches("password authentication failed").count();
    until(&database.rt, "it has tried three times", async || rejections() >= 3).await;

    assert!(!database.is_listening());
    let errors = log.fields();
    let named = errors.iter().filter(|field| field.contains("password authentication failed"));
    assert_eq!(named.count(), 1, "{errors:?}");
    database.runs_a_job().await;
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn with_the_guides_login_deadpool_and_its_listener_follow_a_new_password() -> Result<()> {
    let database = Database::start()?;
    let (pool, listener, change) = guide::open(&database.url("old"))?;
    let _worker = database.work(PostgresJobs::builder(pool).listen_with(listener)).await?;

    database.change_password();
    change(&database.url("new"));
    database.disconnect("true").await;
    database.until_listening().await;
    database.runs_a_job().await;
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn sqlx_and_its_listener_follow_new_connect_options() -> Result<()> {
    let database = Database::start()?;
    let pool = sqlx_pool(&database.url("old"), 4);
    let _worker = database.work(PostgresJobs::builder(pool.clone()).listen()).await?;

    database.change_password();
    pool.set_connect_options(database.url("new").parse()?);
    database.disconnect("true").await;
    database.until_listening().await;
    database.runs_a_job().await;
    Ok(())
}
