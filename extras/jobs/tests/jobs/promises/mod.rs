//! A seeded test of what the guides promise, with all features in use together. It runs on every store.
//!
//! A seed generates a lone queue or two kinds on one pool, with its settings, its handlers, its callers and its deploys. They use only the public API, and write
//! what they observe into a [`History`]. The checks then compare that with the guides. They know nothing about how a store
//! works, and tolerate either result of a race that the guides leave open.
//!
//! | to add | change |
//! | --- | --- |
//! | a setting | `generator::Settings`, and `app::configure` |
//! | something that a handler does | `generator::Action`, and `handler::Run::perform` |
//! | something that a caller does | `requests::Request`, and `Caller::choose` |
//! | a promise | a function in `checks`, and a row in `checks::PROMISES` |
//! | something that affects `on_cancel` | `undo`, which has its own scenario |
//! | a race that this scenario seldom hits | `edges`, which aims at it |
//!
//! A failure prints the broken promise, the history of the jobs concerned, and the seed.

mod app;
mod callers;
mod checks;
mod deploys;
mod edges;
mod generator;
mod handler;
mod history;
mod hooks;
mod kinds;
mod requests;
mod undo;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use mtaio_jobs::store::JobStore;
use mtaio_sim::net::{Host, Net};
use mtaio_sim::{Explore, Faults, Sim};

use self::app::App;
use self::callers::Caller;
use self::checks::Coverage;
use self::deploys::Fleet;
use self::generator::{Dice, Settings};
use self::history::History;

/// Opens a process's connection to the store. A call must take no more than a few milliseconds of virtual time.
pub(crate) type Connect = Box<dyn Fn(&Host) -> Arc<dyn JobStore>>;

/// With this many seeds, every promise has to be put to the test.
const SEEDS_FOR_COVERAGE: usize = 100;

/// Checks the promises for this many seeds. `open` creates an empty store.
///
/// This doesn't use `Sim::explore`, which would run a failing seed hundreds of times to shrink its schedule. It reads the same
/// environment variables.
pub(crate) fn check(seeds: u64, open: &dyn Fn(&Sim, &Net) -> Connect) {
    let variable = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().expect(name));
    let seeds = match variable("MTAIO_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..seeds * variable("MTAIO_SIM_SEEDS").unwrap_or(1),
    };
    let faults = Faults::new().late_timers(Duration::from_millis(3));
    let explore = Explore::new().faults(faults).allow_leaks();
    let mut coverage = Coverage::default();
    for seed in seeds.clone() {
        let history = explore.run_seed(seed, async |sim| {
            let net = Net::new(&sim);
            scenario(Dice::new(seed), &net, &open(&sim, &net)).await
        });
        let history = history.map_err(|failure| failure.to_string());
        let checked = history.and_then(|history| checks::run(&history, &mut coverage));

        // Each of these runs has dozens of jobs, so half of the seeds are enough.
        let aimed = explore.run_seed(seed, async |sim| {
            let net = Net::new(&sim);
            let connect = open(&sim, &net);
            if seed % 2 == 0 {
                undo::scenario(Dice::new(seed), &net, &connect).await;
            } else {
                edges::scenario(Dice::new(seed), &net, &connect).await;
            }
        });
        if let Err(report) = checked.and(aimed.map_err(|failure| failure.to_string())) {
            panic!("seed {seed} fails: {report}\nto replay it, set MTAIO_SIM_SEED={seed}");
        }
    }
    println!("the seeds {seeds:?} had these cases: {coverage:#?}");
    let is_covered = coverage.values().all(|cases| *cases > 0);
    assert!(is_covered || seeds.count() < SEEDS_FOR_COVERAGE, "a promise was never tested");
}

async fn scenario(mut dice: Dice, net: &Net, connect: &Connect) -> History {
    let host = net.host("caller");
    let app = App::new(&host, Settings::generate(&mut dice));
    let mut fleet = Fleet::start(&app, net, connect);
    let mut caller = Caller::new(&app, &host, connect(&host), dice.fork());
    match select(Box::pin(caller.make_calls()), Box::pin(fleet.keep_deploying(dice))).await {
        Either::Left(_) => {}
        Either::Right((never, _)) => match never {},
    }
    fleet.stop_schedules();
    caller.wait_until_empty().await;
    fleet.shut_down().await;
    caller.read_final_states().await;
    app.history().clone()
}
