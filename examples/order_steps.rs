//! An order as one durable job: charge the card, wait, export 10,000 rows, and send a mail. A second order is cancelled during
//! its export.
//!
//! ```sh
//! cargo run --example order_steps
//! cargo test --example order_steps   # crashes the job at every await
//! ```

mod common;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use mtaio::time::Backoff;
use mtaio::{Runtime, RuntimeExt};
use mtaio_jobs::{Job, JobExt, JobQueue, JobState, MemoryStore};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const ROWS: u64 = 10_000;
const PAGE: u64 = 1_000;

#[derive(Serialize, Deserialize)]
struct Order {
    customer: String,
    cooling_off: Duration,
}

/// The services that an order needs.
trait Services: Sync {
    /// Charges the card, and returns the id of the charge. A repeated call with the same key charges nothing.
    fn charge(&self, key: Option<String>) -> impl Future<Output = anyhow::Result<String>> + Send;
    /// Writes a page of the export, overwriting any earlier copy.
    fn export(&self, rows: Range<u64>) -> impl Future<Output = anyhow::Result<()>> + Send;
    fn mail(&self, text: String, key: String) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// With `forgets_key`, it has a bug: a step can run twice, so a step alone doesn't prevent a double charge.
async fn fulfil(
    job: Job<Order>,
    services: &impl Services,
    forgets_key: bool,
) -> anyhow::Result<()> {
    let charge = job.step("charge", |step| {
        let key = if forgets_key { None } else { Some(step.idempotency_key()) };
        services.charge(key)
    });
    let charge: String = charge.await?;

    // The job holds no worker while it sleeps. Afterwards it starts from the top, and skips the charge.
    job.sleep("cooling-off", job.cooling_off).await?;

    let mut done = job.cursor::<u64>()?.unwrap_or(0);
    while done < ROWS {
        ensure!(!job.is_cancelled(), "cancelled after {done} rows");
        services.export(done..done + PAGE).await?;
        done += PAGE;
        job.set_progress(done as f64 / ROWS as f64);
        job.checkpoint(&done).await?;
    }

    let text = format!("{}: your export is ready, paid by {charge}", job.customer);
    job.step("mail", |step| services.mail(text, step.idempotency_key())).await?;
    Ok(job.set_result(&charge)?)
}

/// Services in memory. The reply to the first charge is lost.
#[derive(Clone)]
struct Demo<R> {
    rt: R,
    /// The key of each charge.
    charges: Arc<Mutex<Vec<Option<String>>>>,
    mails: Arc<Mutex<BTreeMap<String, String>>>,
}

impl<R: Runtime> Services for Demo<R> {
    async fn charge(&self, key: Option<String>) -> anyhow::Result<String> {
        let mut charges = self.charges.lock();
        if let Some(index) = charges.iter().position(|earlier| key.is_some() && *earlier == key) {
            return Ok(format!("charge {}", index + 1));
        }
        charges.push(key);
        ensure!(charges.len() > 1, "the connection was reset");
        Ok(format!("charge {}", charges.len()))
    }

    async fn export(&self, _rows: Range<u64>) -> anyhow::Result<()> {
        self.rt.sleep(Duration::from_millis(200)).await;
        Ok(())
    }

    async fn mail(&self, text: String, key: String) -> anyhow::Result<()> {
        self.mails.lock().insert(key, text);
        Ok(())
    }
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    // A real service uses a `FileStore`, Redis or PostgreSQL.
    let builder = JobQueue::builder("orders").backoff(Backoff::constant(Duration::from_millis(50)));
    let orders = builder.build(&rt, MemoryStore::new())?;
    let demo = Demo { rt: rt.clone(), charges: Arc::default(), mails: Arc::default() };
    for customer in ["ada", "bob"] {
        let order =
            Order { customer: customer.to_owned(), cooling_off: Duration::from_millis(300) };
        orders.push(&order).id(customer).await?;
    }
    let _workers = rt.spawn({
        let (orders, demo) = (orders.clone(), demo.clone());
        async move { orders.run(8, |job| fulfil(job, &demo, false)).await }
    });

    while orders.status("bob").await?.progress.is_none() && orders.counts().await?.jobs() == 2 {
        rt.sleep(Duration::from_millis(20)).await;
    }
    orders.cancel("bob").await?;
    // A job that finishes before it notices the cancellation has succeeded.
    let (ada, bob) = (orders.wait("ada").await?, orders.wait("bob").await?);
    println!("ada: {:?} with {:?}; bob: {:?}", ada.state, ada.result::<String>()?, bob.state);
    demo.mails.lock().values().for_each(|mail| println!("mail to {mail}"));

    ensure!(ada.state == JobState::Succeeded, "the order is {:?}", ada.state);
    match demo.charges.lock().len() {
        2 => Ok(()),
        charges => bail!("2 orders were charged {charges} times"),
    }
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}

#[cfg(test)]
mod tests {
    use mtaio_jobs::testing::{CrashTest, Effects, Problem};

    use super::*;

    impl Services for Effects {
        async fn charge(&self, key: Option<String>) -> anyhow::Result<String> {
            match key {
                Some(key) => self.record_with_key("charge", key).await,
                None => self.record("charge").await,
            }
            Ok("charge 1".to_owned())
        }

        async fn export(&self, rows: Range<u64>) -> anyhow::Result<()> {
            // Writing a page again changes nothing, so its position serves as the key.
            self.record_with_key(format!("export {rows:?}"), rows.start.to_string()).await;
            Ok(())
        }

        async fn mail(&self, _text: String, key: String) -> anyhow::Result<()> {
            self.record_with_key("mail", key).await;
            Ok(())
        }
    }

    fn crash_test() -> CrashTest<Order> {
        let two_weeks = Duration::from_secs(14 * 24 * 60 * 60);
        let order = Order { customer: "ada".to_owned(), cooling_off: two_weeks };
        CrashTest::new(JobQueue::builder("orders"), order).expect(["charge", "mail"]).seeds(0..1)
    }

    #[test]
    fn a_crash_charges_twice_without_the_key() {
        let checked =
            crash_test().try_check(async |job, effects| fulfil(job, &effects, true).await);
        let failure = checked.unwrap_err();
        println!("{failure}");
        let problems: Vec<_> = failure.findings.into_iter().map(|found| found.problem).collect();
        assert_eq!(problems, [Problem::Repeated("charge".to_owned())]);
    }

    #[test]
    fn the_order_survives_every_crash_with_the_key() {
        crash_test().check(async |job, effects| fulfil(job, &effects, false).await);
    }
}
