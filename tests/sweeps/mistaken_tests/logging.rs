//! The guide's recipe that logs only the failing run.

use std::env;

use mtaio::RuntimeExt;
use mtaio_sim::{Explore, Sim};
use mtaio_test::process::this_binary;

use super::world::secs;

mod page {
    recipe!("examples/recipes/testing_log_replay.rs");

    pub(super) fn log(sim: &Sim) -> Option<impl Sized + use<>> {
        log_replay(sim)
    }
}

/// Set in a child process, to the probability that the scenario fails, or to `always`.
const CHANCE: &str = "MTAIO_TEST_CHANCE";
const TEST: &str = "mistaken_tests::logging::only_the_replayed_run_is_logged_in_virtual_time";

async fn scenario(sim: Sim, chance: Option<f64>) {
    let _logs = page::log(&sim);
    sim.sleep(secs(90)).await;
    sim.spawn(async { tracing::warn!("the order is late") }).await.unwrap();
    assert!(chance.is_some_and(|chance| !sim.buggify(chance)), "the order is lost");
}

/// Returns what the failing test prints.
fn output(chance: &str, setting: Option<(&str, &str)>) -> String {
    let mut command = this_binary();
    command.args(["--exact", TEST]).env(CHANCE, chance).envs(setting);
    let output = command.output().unwrap();
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn only_the_replayed_run_is_logged_in_virtual_time() {
    if let Ok(chance) = env::var(CHANCE) {
        Sim::explore(Explore::new(), |sim| scenario(sim, chance.parse().ok()));
        return;
    }

    // A failure that needs no deviation is replayed by its seed.
    for (chance, variable) in [("0.1", "MTAIO_SIM_REPLAY"), ("always", "MTAIO_SIM_SEED")] {
        let explored = output(chance, None);
        assert!(!explored.contains("the order is late"), "{explored}");

        let (_, command) = explored.split_once(&format!("replay it: {variable}=")).unwrap();
        let replayed = output(chance, Some((variable, command.split(' ').next().unwrap())));
        let logged = replayed.lines().filter(|line| line.contains("the order is late"));
        let [line] = logged.collect::<Vec<_>>()[..] else {
            panic!("expected one line: {replayed}")
        };
        assert!(line.contains("90s"), "{line}");
    }
}
