//! A checkout that arrives behind a backlog of exports.

use std::sync::Arc;

use mtaio_tokio::StrictTokio;
use tokio::task::JoinHandle;

use crate::support::sweeps::assert_survives_callers;
use crate::support::{Fault, SECOND, Service, finish};

recipe!("docs/components/limits.md#urgent-calls-before-background-ones", execute);

const DATABASE: Service = Service("database");
const EXPORT: u64 = 0;
const CHECKOUT: u64 = 1;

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

fn spawn_export(database: &Arc<Database>) -> JoinHandle<anyhow::Result<()>> {
    let database = Arc::clone(database);
    tokio::spawn(async move { database.query("export", false).await })
}
