//! The simulator passes the conformance suite, under many schedules.

use std::env;
use std::ops::Range;

use mtaio_runtime::conformance::{Capability, Erased, Host, Suite};
use mtaio_sim::net::Net;
use mtaio_sim::{Explore, Sim};
use mtaio_test::first_seeds;

/// Runs each check with the schedule of one seed. Tasks that a check leaves behind are allowed.
struct Seed(u64);

impl Seed {
    fn simulate<F: Future>(&self, body: impl FnOnce(Sim) -> F) -> F::Output {
        let run = Explore::new().allow_leaks().allow_foreign_wakes().run_seed(self.0, body);
        run.unwrap_or_else(|failure| panic!("{failure}"))
    }
}

impl Host for Seed {
    type Runtime = Sim;

    fn run<F: Future>(&self, body: impl FnOnce(Sim) -> F) -> F::Output {
        self.simulate(body)
    }

    fn lacks(&self, capability: Capability) -> Option<&'static str> {
        match capability {
            Capability::ForeignWaits => Some("it does not wait for threads outside the simulation"),
            Capability::ParallelJobs => Some("it runs blocking jobs on its only thread"),
            Capability::ContainedPanics => Some("it reports such a panic as a failure"),
            _ => None,
        }
    }
}

/// The same, with a host of a simulated network as the runtime.
struct Networked(Seed);

impl Host for Networked {
    type Runtime = mtaio_sim::net::Host;

    fn run<F: Future>(&self, body: impl FnOnce(mtaio_sim::net::Host) -> F) -> F::Output {
        self.0.simulate(|rt| body(Net::new(&rt).host("host")))
    }

    fn lacks(&self, capability: Capability) -> Option<&'static str> {
        self.0.lacks(capability)
    }
}

/// 20 seeds in the gate, times the factor in the environment, as in an exploration.
fn seeds() -> Range<u64> {
    let factor = env::var("MTAIO_SIM_SEEDS")
        .map_or(1, |factor| factor.parse().expect("MTAIO_SIM_SEEDS should be a number"));
    first_seeds(20 * factor)
}

#[test]
fn schedules() {
    for seed in seeds() {
        Suite::new().verify(Seed(seed));
    }
}

#[test]
fn schedules_erased() {
    for seed in seeds().step_by(5) {
        Suite::new().verify(Erased(Seed(seed)));
    }
}

#[test]
fn schedules_of_a_host() {
    for seed in seeds().step_by(5) {
        Suite::new().verify(Networked(Seed(seed)));
    }
}

#[test]
fn the_network_of_a_host() {
    for seed in seeds().step_by(5) {
        Suite::new().verify_network(Networked(Seed(seed)));
    }
}
