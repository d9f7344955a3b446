//! A checkout that arrives behind a backlog of exports.

use std::sync::Arc;

use mtaio_test::callers::Callers;
use mtaio_test::ms;
use mtaio_tokio::StrictTokio;
use tokio::task::JoinHandle;

use crate::support::callers::impatient;
use crate::support::sweeps::{assert_survives_callers, assert_survives_overload, twice};
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/limit_urgent_calls.rs", execute);

const DATABASE: Service = Service("database");
const EXPORT: u64 = 0;
const CHECKOUT: u64 = 1;
const CAPACITY: Capacity = Capacity { concurrency: 2, latency: ms(400) };

async fn execute(name: &str) -> anyhow::Result<()> {
    DATABASE.call(if name == "checkout" { CHECKOUT } else { EXPORT }).await?;
    _execute(name).await
}

#[tokio::test(start_paused = true)]
async fn the_programs_checkout_runs_fourth() {
    finish(main()).await.unwrap();
    assert_eq!(DATABASE.called().iter().position(|query| *query == CHECKOUT), Some(3));
    assert_eq!(DATABASE.succeeded().len(), 11);
}

#[tokio::test(start_paused = true)]
async fn a_checkout_waits_behind_one_export_even_if_others_fail_or_leave() {
    let database = Arc::new(Database::new(&StrictTokio).unwrap());
    for _incident in 0..2 {
        let before = DATABASE.called().len();
        DATABASE.start_incident(Fault::Delay(10 * SECOND));
        DATABASE.inject(Fault::Fail, before + 1..=before + 3);
        let exports: Vec<_> = (0..30).map(|_| spawn_export(&database)).collect();
        tokio::time::sleep(SECOND).await;
        assert_eq!(DATABASE.called().len(), before + 5, "exports should use both permits");

        exports[5].abort(); // The one that is first in line.
        tokio::time::sleep(SECOND).await;
        finish(database.query("checkout", true)).await.unwrap();
        assert_eq!(DATABASE.called()[before + 5..][..2], [EXPORT, CHECKOUT]);

        let results = finish(futures::future::join_all(exports)).await;
        assert_eq!(results.into_iter().flatten().flatten().count(), 26);
    }
}

#[tokio::test(start_paused = true)]
async fn an_export_that_hangs_blocks_neither_kind_of_call() {
    let database = Arc::new(Database::new(&StrictTokio).unwrap());
    DATABASE.inject(Fault::Hang, 1..=1);
    let _hanging = spawn_export(&database);
    tokio::time::sleep(SECOND).await;

    finish(database.query("export", false)).await.unwrap();
    finish(database.query("checkout", true)).await.unwrap();
    assert_eq!(DATABASE.succeeded(), [EXPORT, CHECKOUT]);
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let database = Database::new(&StrictTokio).unwrap();
    assert_survives_callers(DATABASE, SECOND, async |id| {
        database.query("export", id % 2 == 1).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn checkouts_are_served_while_patient_exports_arrive_at_twice_the_capacity() {
    let database = Database::new(&StrictTokio).unwrap();
    assert_checkouts_are_served(&database, 600).await;
}

#[tokio::test(start_paused = true)]
async fn with_max_wait_an_overload_of_callers_that_time_out_is_shed() {
    let Database { permits, background } = Database::new(&StrictTokio).unwrap();
    let database = Database {
        permits: permits.max_wait(SECOND).unwrap(),
        background: background.max_wait(SECOND / 2).unwrap(),
    };
    assert_checkouts_are_served(&database, 2).await;

    let checkout = async |_| database.query("checkout", true).await;
    assert_survives_overload(&StrictTokio, DATABASE, CAPACITY, checkout).await;
}

async fn assert_checkouts_are_served(database: &Database, export_timeout_secs: u32) {
    DATABASE.set_capacity(CAPACITY);
    let exports = Callers { leave_after: export_timeout_secs * SECOND, ..twice(CAPACITY, MINUTE) };
    let exports = exports.run(&StrictTokio, async |_| database.query("export", false).await);
    let checkouts = impatient(MINUTE, async |_| database.query("checkout", true).await);
    futures::join!(exports, checkouts).1.assert_served(..);
}

fn spawn_export(database: &Arc<Database>) -> JoinHandle<anyhow::Result<()>> {
    let database = Arc::clone(database);
    tokio::spawn(async move { database.query("export", false).await })
}
