//! An application with 14 kinds, four of which depend on two providers.

use anyhow::bail;
use mtaio::time::Backoff;
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{GiveUp, Job, JobExt, JobKind, Jobs};
use mtaio_runtime::Runtime;
use serde::{Deserialize, Serialize};

use super::HOUR;

pub(super) const FAILING: [&str; 4] = ["receipt", "newsletter", "charge", "refund"];

/// What a job does.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Work {
    Succeed,
    Sleep,
    Fail(String),
    Die(String),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Kind<const N: usize>(pub(super) Work);

impl<const N: usize> JobKind for Kind<N> {
    const NAME: &str = [
        "export",
        "import",
        "thumbnail",
        "reminder",
        "receipt",
        "newsletter",
        "charge",
        "refund",
        "backup",
        "cleanup",
        "digest",
        "invoice",
        "reindex",
        "webhook",
    ][N];
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Providers {
    Up,
    Down,
}

pub(super) type App = Jobs<Providers>;

async fn handle<const N: usize>(job: Job<Kind<N>>, providers: Providers) -> anyhow::Result<()> {
    let Kind(work) = &*job;
    match work.clone() {
        Work::Sleep => Ok(job.sleep("wait", 72 * HOUR).await?),
        Work::Fail(error) if providers == Providers::Down => bail!(error),
        Work::Die(error) if providers == Providers::Down => Err(GiveUp::new(error).into()),
        _ => Ok(()),
    }
}

pub(super) fn build(rt: &impl Runtime, store: impl JobStore) -> App {
    let app = Jobs::builder(rt, store)
        .defaults(|queue| queue.backoff(Backoff::constant(HOUR)).lease(HOUR));
    macro_rules! kinds {
        ($($run:literal)*; $($other:literal)*) => {
            app$(.register(handle::<$run>))*$(.declare::<Kind<$other>>())*
        };
    }
    kinds!(0 1 2 3 4 5 6 7; 8 9 10 11 12 13).build().unwrap()
}

/// Pushes jobs with the ids `order-0` and so on.
async fn push<const N: usize>(app: &App, count: u32, work: fn(u32) -> Work) {
    for number in 0..count {
        app.push(&Kind::<N>(work(number))).id(format!("order-{number}")).await.unwrap();
    }
}

/// Returns how many jobs have succeeded.
pub(super) async fn run(app: &App, providers: Providers) -> u64 {
    app.workers(8, providers).until_idle().await.into_result().unwrap().succeeded
}

/// Leaves 360 dead jobs in three kinds.
pub(super) async fn have_bugs(app: &App) {
    push::<0>(app, 140, |n| Work::Die(format!("report {n} has no columns"))).await;
    push::<1>(app, 120, |n| Work::Die(format!("invalid UTF-8 in line {n}"))).await;
    push::<2>(app, 100, |_| Work::Die("unsupported image format".to_owned())).await;
    run(app, Providers::Down).await;
}

/// Fails 70 jobs in four kinds, each with its own message, while 50 reminders sleep.
pub(super) async fn have_an_outage(app: &App) {
    const MAIL: &str = "mail.example returned 503 Service Unavailable";
    const PAY: &str = "pay.example: connection timed out";
    fn either(number: u32, error: String) -> Work {
        if number < 10 { Work::Die(error) } else { Work::Fail(error) }
    }

    push::<3>(app, 50, |_| Work::Sleep).await;
    push::<4>(app, 30, |n| either(n, format!("can't send receipt {n}: {MAIL}"))).await;
    push::<5>(app, 20, |n| Work::Fail(format!("can't send to u{n}@example.com: {MAIL}"))).await;
    push::<6>(app, 15, |n| either(n, format!("can't charge order {n}: {PAY}"))).await;
    push::<7>(app, 5, |n| Work::Die(format!("can't refund order {n}: {PAY}"))).await;
    app.push(&Kind::<5>(Work::Succeed)).id("next-week").delay(168 * HOUR).await.unwrap();
    run(app, Providers::Down).await;
}
