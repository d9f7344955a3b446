//! The worker processes: this test binary, running only [`child`].
//!
//! A worker prints `started ID` for each attempt. So that freezes hit the moments that matter, the input line
//! `hold POINT` makes the next handler that gets there print `holding` and wait for another line.

use std::io::{Write, stdin, stdout};
use std::process::Command;
use std::sync::Arc;
use std::{env, thread};

use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::Job;
use parking_lot::Mutex;

use super::Instance;
use crate::jobs::ms;
use crate::process::Process;
use crate::server::{Server, deadpool, sqlx_pool};

const DRIVER: &str = "MTAIO_STRESS_DRIVER";
const STORE_URL: &str = "MTAIO_STRESS_STORE_URL";
const APP_URL: &str = "MTAIO_STRESS_APP_URL";

pub(super) const STARTED: &str = "started ";
pub(super) const HOLDING: &str = "holding";
pub(super) const HOLD_BEFORE_FINISH: &str = "hold before finish_in";
pub(super) const HOLD_BEFORE_COMMIT: &str = "hold before commit";

/// Starts a worker process whose store uses `sqlx`, and listens, or `deadpool`, and only polls.
pub(super) fn spawn(server: &Server, driver: &str) -> Process {
    Process::spawn(
        Command::new(env::current_exe().expect("the test binary should exist"))
            .args(["--exact", "jobs::stress::worker::child", "--nocapture", "--test-threads=1"])
            .env(DRIVER, driver)
            .env(STORE_URL, server.url())
            .env(APP_URL, server.url_as("app")),
    )
}

/// Does nothing in a normal test run.
#[tokio::test]
async fn child() -> anyhow::Result<()> {
    let Ok(driver) = env::var(DRIVER) else { return Ok(()) };
    let (store_url, app_url) = (env::var(STORE_URL)?, env::var(APP_URL)?);
    let instance = match driver.as_str() {
        "sqlx" => Instance::new(sqlx_pool(&store_url, 2), &app_url),
        _ => Instance::new(deadpool(&store_url, 2), &app_url),
    };
    let worker = Worker { instance, hold: Arc::default() };
    thread::spawn({
        let worker = worker.clone();
        move || worker.read_input()
    });
    // The test harness has printed our name without a line break.
    say("");
    let run = worker.instance.queue.run(4, async |job: Job<u32>| {
        say(&format!("{STARTED}{}", *job));
        // As a task, the transaction goes on even after its attempt has lost the lease.
        tokio::spawn(worker.clone().apply_effect(job)).await?
    });
    anyhow::bail!("the workers stopped: {:?}", run.await)
}

#[derive(Clone)]
struct Worker {
    instance: Instance,
    /// The latest input line, and a token that the next line cancels.
    hold: Arc<Mutex<Option<(String, CancellationToken)>>>,
}

impl Worker {
    fn read_input(&self) {
        let mut release = CancellationToken::new();
        for line in stdin().lines().map_while(Result::ok) {
            std::mem::replace(&mut release, CancellationToken::new()).cancel();
            *self.hold.lock() = Some((line, release.clone()));
        }
        std::process::exit(0);
    }

    /// Waits here if the test has asked for it, and returns whether it has.
    async fn reach(&self, point: &str) -> bool {
        let hold = self.hold.lock().take_if(|(line, _)| line == point);
        let Some((_, release)) = hold else { return false };
        say(HOLDING);
        release.cancelled().await;
        true
    }

    async fn apply_effect(self, job: Job<u32>) -> anyhow::Result<()> {
        let instance = &self.instance;
        let mut tx = instance.begin().await?;
        let insert = sqlx::query("insert into effects values ($1)");
        insert.bind(i64::from(*job)).execute(&mut *tx).await?;
        let mut was_frozen = self.reach(HOLD_BEFORE_FINISH).await;
        instance.store.finish_in(&mut tx, &instance.queue, &job).await?;
        was_frozen |= self.reach(HOLD_BEFORE_COMMIT).await;
        instance.rt.sleep(ms(instance.below(10))).await;
        anyhow::ensure!(was_frozen || instance.below(8) > 0, "the handler rolls back");
        tx.commit().await?;
        anyhow::ensure!(instance.below(8) > 0, "the handler fails after its commit");
        Ok(())
    }
}

/// Uses one write per line, so that a kill can't leave half a line.
fn say(line: &str) {
    stdout().write_all(format!("{line}\n").as_bytes()).expect("the receiver should be alive");
}
