use std::f64::consts::TAU;

use mtaio_test::Rng;

/// A stream of random numbers. Unlike the simulator's, it doesn't depend on the
/// schedule, so both runs of a scenario get the same calls.
pub(super) struct Dice(Rng);

impl Dice {
    pub(super) fn new(seed: u64, stream: u64) -> Self {
        Self(Rng::new(Rng::new(seed).next_u64() ^ Rng::new(!stream).next_u64()))
    }

    /// More than 0, and less than 1.
    pub(super) fn fraction(&mut self) -> f64 {
        ((self.0.next_u64() >> 12) as f64 + 0.5) / (1_u64 << 52) as f64
    }

    /// A log-normal sample with a mean of 1.
    pub(super) fn log_normal(&mut self, sigma: f64) -> f64 {
        let normal = (-2.0 * self.fraction().ln()).sqrt() * (TAU * self.fraction()).cos();
        (sigma * normal - sigma * sigma / 2.0).exp()
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        self.0.pick(choices)
    }
}
