//! A PostgreSQL server with durable commits, on a free port of 127.0.0.1.
//!
//! The programs are those in the folder `MTAIO_POSTGRES_BIN`, or else the newest in Debian's `/usr/lib/postgresql`, or else
//! those on the `PATH`.

use std::fs;
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use mtaio_postgres::PostgresJobs;
use mtaio_tokio::Tokio;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use sqlx::postgres::PgPoolOptions;
use sqlx::{Connection, PgConnection, PgPool};

use crate::Outcome;
use crate::system::{TempFolder, cpu_seconds_with_children};

/// The user and group to run as if we are root, which PostgreSQL refuses.
const NOBODY: u32 = 65_534;

/// Enough memory for the largest backlog, and enough log that no checkpoint disturbs a round.
const SETTINGS: &[&str] = &[
    "listen_addresses=127.0.0.1",
    "unix_socket_directories=",
    "shared_buffers=1GB",
    "max_wal_size=8GB",
];

/// Dropping it stops the server and deletes its data.
pub struct PostgresServer {
    process: Child,
    pub url: String,
    _folder: TempFolder,
}

impl PostgresServer {
    pub async fn start(settings: &[&str]) -> Outcome<Self> {
        let folder = TempFolder::new()?;
        if geteuid().is_root() {
            std::os::unix::fs::chown(&folder.0, Some(NOBODY), Some(NOBODY))?;
        }
        let options = ["--no-sync", "--auth=trust", "--username=postgres", "--no-locale", "-EUTF8"];
        let output = command("initdb", &folder).args(options).output();
        let output = output.map_err(|error| format!("can't run initdb: {error}"))?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into());
        }
        let port = TcpListener::bind(("127.0.0.1", 0))?.local_addr()?.port();
        let process = command("postgres", &folder)
            .arg(format!("--port={port}"))
            .args(SETTINGS.iter().chain(settings).map(|setting| format!("--{setting}")))
            .stderr(Stdio::null())
            .spawn()?;
        let url = format!("postgres://postgres@127.0.0.1:{port}/postgres?sslmode=disable");
        let server = Self { process, url, _folder: folder };
        for _ in 0..1_000 {
            if server.connect().await.is_ok() {
                return Ok(server);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Err("PostgreSQL did not start accepting connections".into())
    }

    pub async fn connect(&self) -> Outcome<PgConnection> {
        Ok(PgConnection::connect(&self.url).await?)
    }

    /// Returns a pool with sqlx's default settings, except that it doesn't ping before each call.
    pub async fn pool(&self) -> Outcome<PgPool> {
        Ok(PgPoolOptions::new().test_before_acquire(false).connect(&self.url).await?)
    }

    /// Returns a migrated store with its own pool.
    pub async fn jobs(&self) -> Outcome<PostgresJobs> {
        postgres_jobs(self.pool().await?).await
    }

    pub fn cpu_seconds(&self) -> Outcome<f64> {
        cpu_seconds_with_children(self.process.id())
    }

    pub async fn execute(&self, statements: &'static str) -> Outcome {
        sqlx::raw_sql(statements).execute(&mut self.connect().await?).await?;
        Ok(())
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        // An immediate shutdown, which also ends the backends. The server may have ended already.
        let _signalled = kill_process(Pid::from_child(&self.process), Signal::QUIT);
        let _ended = self.process.wait();
    }
}

/// Returns a migrated store with wakeups, as in the guide.
pub async fn postgres_jobs(pool: PgPool) -> Outcome<PostgresJobs> {
    let store = PostgresJobs::builder(pool).listen().build(&Tokio::current()?)?;
    store.migrate().await?;
    Ok(store)
}

fn command(name: &str, data: &TempFolder) -> Command {
    let debian = || {
        let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
        let folders = versions.map(|version| version.path().join("bin"));
        folders.filter(|folder| folder.join("initdb").exists()).max()
    };
    let programs = std::env::var_os("MTAIO_POSTGRES_BIN").map(PathBuf::from).or_else(debian);
    let mut command = Command::new(programs.unwrap_or_default().join(name));
    command.current_dir(&data.0).env("PGDATA", &data.0);
    if geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}
