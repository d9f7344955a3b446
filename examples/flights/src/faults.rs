//! A simulated service with random latency and failures.

use std::future::pending;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mtaio::{Retryable, Runtime, RuntimeExt};
use thiserror::Error;

/// A temporary failure of the service.
#[derive(Clone, Copy, Debug, Error)]
#[error("the lookup service failed")]
pub struct Fault;

impl Retryable for Fault {
    fn is_retryable(&self) -> bool {
        true
    }
}

/// Decides from a seed whether and how the next call fails. The same number of calls always has the
/// same number of faults of each kind.
pub struct Faults {
    probability: f64,
    seed: u64,
    calls: AtomicU64,
}

impl Faults {
    /// Creates faults with this probability, 0 to 1.
    pub const fn new(probability: f64, seed: u64) -> Self {
        Self { probability, seed, calls: AtomicU64::new(0) }
    }

    /// Simulates the latency of a call, and may fail. Out of every eight faults, one hangs forever,
    /// three fail immediately, and four fail after a delay.
    pub async fn call<R: Runtime>(&self, rt: &R) -> Result<(), Fault> {
        let number = self.calls.fetch_add(1, Ordering::Relaxed);
        let drawn = mixed(self.seed ^ mixed(number));
        let is_fault = ((drawn >> 11) as f64) < self.probability * (1_u64 << 53) as f64;
        let kind = mixed(drawn);
        let latency = Duration::from_micros(200 + kind % 1_000);
        match (is_fault, kind >> 61) {
            (true, 0) => pending::<Result<(), Fault>>().await,
            (true, 1..=3) => Err(Fault),
            _ => {
                rt.sleep(latency).await;
                if is_fault { Err(Fault) } else { Ok(()) }
            }
        }
    }
}

/// The finalizer of SplitMix64 (Steele, Lea, Flood: "Fast Splittable Pseudorandom Number
/// Generators", 2014).
const fn mixed(state: u64) -> u64 {
    let mut z = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
