//! Runs a scenario with several seeds, and prints its scores.

use mtaio_sim::Sim;
use mtaio_test::scaled;

/// The scores of one measurement, for all seeds, in ascending order.
pub(super) struct Scores(pub(super) Vec<f64>);

impl Scores {
    pub(super) fn median(&self) -> f64 {
        self.0[self.0.len() / 2]
    }
}

pub(super) fn measure<const N: usize>(
    names: [&str; N],
    scenario: impl AsyncFn(Sim) -> [f64; N],
) -> [Scores; N] {
    measure_seeds(11, names, scenario)
}

pub(super) fn measure_seeds<const N: usize>(
    seeds: u64,
    names: [&str; N],
    scenario: impl AsyncFn(Sim) -> [f64; N],
) -> [Scores; N] {
    let runs: Vec<_> = (0..scaled(seeds)).map(|seed| Sim::run(seed, |rt| scenario(rt))).collect();
    std::array::from_fn(|index| {
        let mut scores = Scores(runs.iter().map(|run| run[index]).collect());
        scores.0.sort_by(f64::total_cmp);
        let (min, max) = (scores.0[0], scores.0[runs.len() - 1]);
        println!("{}: median {:.3}, from {min:.3} to {max:.3}", names[index], scores.median());
        scores
    })
}
