//! A simulated service with realistic latencies, for everything that decides by statistics.

use std::f64::consts::TAU;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use mtaio::limit::{ConcurrencyLimiter, Outcome, Rate, RateLimiter};
use mtaio::{Runtime, RuntimeExt, Task};
use mtaio_sim::Sim;

/// Errors arrive sooner than most responses.
const ERROR_LATENCY: Duration = Duration::from_millis(5);

#[derive(Clone)]
pub struct Service {
    rt: Sim,
    profile: Arc<Mutex<Profile>>,
    workers: ConcurrencyLimiter,
    quota: RateLimiter,
}

#[derive(Clone, Copy, Debug)]
pub struct Profile {
    pub workers: u32,
    /// The mean latency without load.
    pub mean: Duration,
    pub shape: Shape,
    pub excess: Excess,
    /// The fraction of calls that fail whatever the load.
    pub error_rate: f64,
}

#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// Log-normal, with this ratio of p99 to the median.
    Tail(f64),
    /// A fraction of the calls miss a cache, and take `cost` times as long as a hit.
    Misses { rate: f64, cost: f64 },
}

/// What the service does with more calls than it has workers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Excess {
    Queues,
    Rejects,
    /// It queues them, and loses throughput as the queue grows.
    Thrashes,
    /// It never queues, but rejects calls beyond the rate that its initial workers could sustain.
    RateLimits,
}

/// A 503 or a 429.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Unavailable;

impl std::fmt::Display for Unavailable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("unavailable")
    }
}

impl std::error::Error for Unavailable {}

impl Profile {
    pub const fn new(workers: u32, mean_millis: u64, shape: Shape) -> Self {
        let mean = Duration::from_millis(mean_millis);
        Self { workers, mean, shape, excess: Excess::Queues, error_rate: 0.0 }
    }
}

impl Service {
    pub fn new(rt: &Sim, profile: Profile) -> Self {
        let rate = Rate::hertz(f64::from(profile.workers) / profile.mean.as_secs_f64());
        let quota = RateLimiter::new(rt, rate.expect("valid rate"), profile.workers);
        let workers = ConcurrencyLimiter::new(rt, profile.workers);
        Self {
            rt: rt.clone(),
            profile: Arc::new(Mutex::new(profile)),
            // The service must not protect itself, or it would hide a collapse.
            workers: workers.expect("valid capacity").admit_late_calls(),
            quota: quota.expect("valid burst"),
        }
    }

    pub fn set(&self, profile: Profile) {
        *self.profile() = profile;
        self.workers.set_limit(profile.workers).expect("valid capacity");
    }

    /// The running and queued calls per worker.
    pub fn load(&self) -> f64 {
        let stats = self.workers.stats();
        (stats.in_use as f64 + stats.waiting as f64) / f64::from(stats.limit)
    }

    /// Returns how long the call would have taken without load.
    pub async fn call(&self) -> Result<Duration, Unavailable> {
        let Profile { mean, shape, excess, error_rate, .. } = *self.profile();
        let is_rejected = match excess {
            Excess::Queues | Excess::Thrashes => false,
            Excess::Rejects => self.load() >= 1.0,
            Excess::RateLimits => self.quota.try_acquire().is_err(),
        };
        if is_rejected || self.random() < error_rate {
            self.rt.sleep(ERROR_LATENCY).await;
            return Err(Unavailable);
        }

        let work = mean.mul_f64(self.draw(shape));
        let _worker = match excess {
            Excess::RateLimits => None,
            _ => Some(self.workers.acquire().await.map_err(|_| Unavailable)?),
        };
        let slowdown = if excess == Excess::Thrashes { self.load().max(1.0).sqrt() } else { 1.0 };
        self.rt.sleep(work.mul_f64(slowdown)).await;
        Ok(work)
    }

    fn profile(&self) -> MutexGuard<'_, Profile> {
        self.profile.lock().expect("the lock should not be poisoned")
    }

    /// A sample with a mean of 1.
    fn draw(&self, shape: Shape) -> f64 {
        match shape {
            Shape::Tail(ratio) => {
                // The Box-Muller transform. The p99 of a normal distribution is at 2.326 sigma.
                let normal = (-2.0 * self.random().ln()).sqrt() * (TAU * self.random()).cos();
                let sigma = ratio.ln() / 2.326;
                (sigma * normal - sigma * sigma / 2.0).exp()
            }
            Shape::Misses { rate, cost } => {
                let work = if self.random() < rate { cost } else { 1.0 };
                (0.8 + 0.4 * self.random()) * work / (1.0 + rate * (cost - 1.0))
            }
        }
    }

    /// More than 0, and less than 1.
    fn random(&self) -> f64 {
        ((self.rt.entropy() >> 12) as f64 + 0.5) / (1_u64 << 52) as f64
    }
}

pub fn judge<T, E>(result: &Result<T, E>) -> Outcome {
    if result.is_ok() { Outcome::Success } else { Outcome::Overload }
}

/// Starts `count` tasks that each make one call after another, until they are dropped.
pub fn callers<F>(
    rt: &Sim,
    count: u32,
    call: impl FnOnce() -> F + Clone + Send + 'static,
) -> Vec<Task<()>>
where
    F: Future<Output = ()> + Send,
{
    let spawn = |_| {
        let call = call.clone();
        rt.spawn(async move {
            loop {
                let next = call.clone()();
                next.await;
            }
        })
    };
    (0..count).map(spawn).collect()
}
