//! The `Idempotency-Key` of kinds that share an id, and the change from the key without a kind.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use mtaio_jobs::{Job, JobExt, JobKind, Jobs, MemoryStore};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use serde::{Deserialize, Serialize};

use crate::support::simulated::secs;

#[derive(Serialize, Deserialize)]
struct Charge;

#[derive(Serialize, Deserialize)]
struct Refund;

impl JobKind for Charge {
    const NAME: &str = "charge";
}

impl JobKind for Refund {
    const NAME: &str = "refund";
}

/// The key that a version of the program sends.
#[derive(Clone, Copy)]
enum Key {
    Id,
    WithKind,
    WithKindSince(SystemTime),
}

/// A payment provider that executes only the first request with each key.
#[derive(Clone, Default)]
struct Provider(Arc<Mutex<BTreeMap<String, String>>>);

impl Provider {
    fn payments(&self) -> Vec<String> {
        let mut payments = Vec::from_iter(self.0.lock().unwrap().values().cloned());
        payments.sort();
        payments
    }
}

#[derive(Clone)]
struct App {
    provider: Provider,
    key: Key,
    loses_replies: bool,
}

async fn pay<K: JobKind>(job: Job<K>, app: App) -> anyhow::Result<()> {
    let key = match app.key {
        Key::Id => job.id().to_owned(),
        Key::WithKind => job.idempotency_key_with_kind(),
        Key::WithKindSince(time) => job.idempotency_key_with_kind_since(time),
    };
    let payment = format!("{} {}", K::NAME, job.id());
    app.provider.0.lock().unwrap().entry(key).or_insert(payment);

    anyhow::ensure!(!app.loses_replies, "the reply was lost");
    Ok(())
}

fn open(rt: &Sim) -> Jobs<App> {
    let jobs = Jobs::builder(rt, MemoryStore::new());
    jobs.register(pay::<Charge>).register(pay::<Refund>).build().unwrap()
}

#[test]
fn a_charge_and_a_refund_with_one_id_are_both_paid() {
    for (key, expected) in [(Key::Id, 1), (Key::WithKind, 2)] {
        Sim::run(0, async |rt| {
            let jobs = open(&rt);
            jobs.push(&Charge).id("order-17").await.unwrap();
            jobs.push(&Refund).id("order-17").await.unwrap();

            let provider = Provider::default();
            let app = App { provider: provider.clone(), key, loses_replies: false };
            assert_eq!(
                jobs.workers(1, app).until_empty().await.into_result().unwrap().succeeded,
                2
            );
            assert_eq!(provider.payments().len(), expected);
        });
    }
}

/// Old and new instances take turns at two charges whose replies are lost. After the rollout, a
/// third order is charged and refunded.
fn payments_across_an_upgrade(new_key: fn(SystemTime) -> Key) -> Vec<String> {
    Sim::run(0, async |rt| {
        let jobs = open(&rt);
        let provider = Provider::default();
        let new = new_key(rt.wall_clock() + secs(3_600));
        let work = async |key, loses_replies| {
            let app = App { provider: provider.clone(), key, loses_replies };
            jobs.workers(1, app).until_idle().await.into_result().unwrap();
            rt.sleep(secs(1_800)).await;
        };

        jobs.push(&Charge).id("before").await.unwrap();
        work(Key::Id, true).await;
        jobs.push(&Charge).id("during").await.unwrap();
        work(new, true).await;
        work(Key::Id, true).await;

        jobs.push(&Charge).id("after").await.unwrap();
        jobs.push(&Refund).id("after").await.unwrap();
        work(new, true).await;
        work(new, false).await;
        provider.payments()
    })
}

#[test]
fn an_upgrade_with_a_lost_reply_pending_pays_everything_once() {
    let once = ["charge after", "charge before", "charge during", "refund after"];
    assert_eq!(payments_across_an_upgrade(Key::WithKindSince), once);

    let renamed = payments_across_an_upgrade(|_| Key::WithKind);
    assert_eq!(renamed.len(), once.len() + 2, "a plain rename should charge twice: {renamed:?}");
}
