//! A simulated service whose instances work off a backlog against a vendor's quota.
//!
//! The tests of `adaptive_rate` run a few of these cases.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mtaio::policy::Policy;
use mtaio::{Instant, RetryAfter, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Schedule, Sim};

/// The time that the clients get to find the quota, before the measurement begins.
const WARM_UP: Duration = Duration::from_mins(2);

/// How the vendor enforces its quota.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Enforcement {
    /// A token bucket with a burst of this many seconds.
    Bucket(f64),
    /// A fixed window of this many seconds.
    Window(f64),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Case {
    /// Calls per second, for all instances together.
    pub(crate) quota: f64,
    pub(crate) enforcement: Enforcement,
    pub(crate) has_retry_after: bool,
    pub(crate) latency: Duration,
    pub(crate) instances: u32,
    /// The share of the calls that get a 429 at any rate.
    pub(crate) strays: f64,
    pub(crate) measured_for: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Score {
    /// The share of the quota that was used.
    pub(crate) used: f64,
    /// The share of the calls that got a 429.
    pub(crate) throttled: f64,
}

impl Score {
    pub(crate) fn meets_target(self) -> bool {
        self.used >= 0.9 && self.throttled <= 0.02
    }
}

/// The client of one instance.
pub(crate) trait Client: Send + Sync + 'static {
    /// Makes one request when its rate allows that.
    fn call(&self, vendor: &Vendor) -> impl Future<Output = ()> + Send;
}

impl Client for Policy<RetryAfter> {
    async fn call(&self, vendor: &Vendor) {
        let _counted = self.run(|_attempt| vendor.request()).await;
    }
}

/// Returns 48 cases for a `quota`.
pub(crate) fn cases(quota: f64, strays: f64, measured_for: Duration) -> Vec<Case> {
    use Enforcement::{Bucket, Window};

    let mut cases = Vec::new();
    for enforcement in [Bucket(1.0), Bucket(0.1), Window(1.0), Window(60.0)] {
        for has_retry_after in [false, true] {
            for latency in [20, 500].map(Duration::from_millis) {
                cases.extend([1, 3, 10].map(|instances| Case {
                    quota,
                    enforcement,
                    has_retry_after,
                    latency,
                    instances,
                    strays,
                    measured_for,
                }));
            }
        }
    }
    cases
}

/// Runs a case. `connect` creates the client of each instance.
pub(crate) fn simulate<C: Client>(case: Case, seed: u64, connect: impl Fn(&Sim) -> C) -> Score {
    // Enough workers for three times an instance's share. Each takes its next job immediately,
    // even after a 429, which is the worst case.
    let share = case.quota / f64::from(case.instances);
    let workers = (3.0 * share * case.latency.as_secs_f64()).ceil().max(8.0) as u32;

    let explore = Explore::new().schedule(Schedule::Fifo).max_polls(u64::MAX).allow_leaks();
    let score = explore.run_seed(seed, async |rt: Sim| {
        let vendor = Arc::new(Vendor::new(&rt, case));
        let mut tasks = Vec::new();
        for _ in 0..case.instances {
            let client = Arc::new(connect(&rt));
            let start = Duration::from_secs_f64(vendor.random());
            tasks.extend((0..workers).map(|_| {
                let vendor = Arc::clone(&vendor);
                let client = Arc::clone(&client);
                rt.spawn(async move {
                    vendor.rt.sleep(start).await;
                    while vendor.age() < WARM_UP + case.measured_for {
                        client.call(&vendor).await;
                    }
                })
            }));
        }

        rt.sleep(WARM_UP + case.measured_for).await;
        vendor.score()
    });
    score.unwrap_or_else(|failure| panic!("{case:?}: {failure}"))
}

pub(crate) struct Vendor {
    rt: Sim,
    case: Case,
    started: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// What is left in the bucket or in the window.
    tokens: f64,
    /// When the bucket was last refilled, or when the window ends.
    time: f64,
    served: f64,
    throttled: f64,
}

impl Vendor {
    fn new(rt: &Sim, case: Case) -> Self {
        Self { rt: rt.clone(), case, started: rt.now(), state: Mutex::default() }
    }

    pub(crate) async fn request(&self) -> Result<(), RetryAfter> {
        self.rt.sleep(self.case.latency.mul_f64(0.2 + 0.1 * self.random())).await;
        let wait = self.admit();
        self.rt.sleep(self.case.latency.mul_f64(0.45 + 0.6 * self.random())).await;

        let Some(wait) = wait else { return Ok(()) };
        let seconds = if self.case.has_retry_after { wait.ceil() } else { 0.0 };
        Err(RetryAfter::new(Duration::from_secs_f64(seconds), "status 429"))
    }

    /// Returns the seconds until the quota has room, unless the call is served.
    fn admit(&self) -> Option<f64> {
        let Case { quota, enforcement, strays, .. } = self.case;
        let age = self.age();
        let now = age.as_secs_f64();
        let is_stray = strays > 0.0 && self.random() < strays;
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);

        let refill_in = match enforcement {
            Enforcement::Bucket(seconds) => {
                let burst = (quota * seconds).max(2.0);
                state.tokens = (state.tokens + (now - state.time) * quota).min(burst);
                state.time = now;
                (1.0 - state.tokens) / quota
            }
            Enforcement::Window(seconds) => {
                if now >= state.time {
                    state.tokens = quota * seconds;
                    state.time = ((now / seconds).floor() + 1.0) * seconds;
                }
                state.time - now
            }
        };
        let wait = if state.tokens >= 1.0 {
            state.tokens -= 1.0;
            is_stray.then_some(1.0)
        } else {
            Some(refill_in)
        };

        match wait {
            _ if age < WARM_UP => {}
            None => state.served += 1.0,
            Some(_) => state.throttled += 1.0,
        }
        wait
    }

    fn score(&self) -> Score {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        Score {
            used: state.served / (self.case.quota * self.case.measured_for.as_secs_f64()),
            throttled: state.throttled / (state.served + state.throttled).max(1.0),
        }
    }

    fn age(&self) -> Duration {
        self.rt.now() - self.started
    }

    /// Returns a number from 0 to 1.
    fn random(&self) -> f64 {
        (self.rt.entropy() >> 11) as f64 / (1_u64 << 53) as f64
    }
}
