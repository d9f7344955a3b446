//! Random numbers that depend only on a service and a seed.

use std::f64::consts::TAU;

/// SplitMix64 (Steele, Lea and Flood, 2014).
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new(service: u64, seed: u64) -> Self {
        Self(Self(Self(service).next() ^ seed).next())
    }

    /// Returns more than 0, and less than 1.
    pub(crate) fn unit(&mut self) -> f64 {
        ((self.next() >> 12) as i64 as f64 + 0.5) / (1_u64 << 52) as f64
    }

    pub(crate) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[(self.unit() * all.len() as f64) as usize]
    }

    /// Returns a sample with a mean of 1.
    pub(crate) fn exponential(&mut self) -> f64 {
        -self.unit().ln()
    }

    /// Returns a sample with a mean of 1.
    pub(crate) fn log_normal(&mut self, sigma: f64) -> f64 {
        let normal = (2.0 * self.exponential()).sqrt() * (TAU * self.unit()).cos();
        (sigma * normal - sigma * sigma / 2.0).exp()
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}
