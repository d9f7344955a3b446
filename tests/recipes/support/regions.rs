//! Two regions that queue their calls, and finish them even if their callers have timed out.

use std::ops::Range;

use mtaio::limit::ConcurrencyLimiter;
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::overload::{Disturbance, Profile, Service, Shape, Traffic};

/// A region can handle 40 calls a second.
const USUAL: Profile = Profile::new(8, 200, Shape::Tail(2.0));
const SLOW: Profile = Profile::new(8, 2_000, Shape::Tail(2.0));
const TOTAL_CAPACITY: f64 = 80.0;
const SLOW_SECONDS: Range<u64> = 20..50;

/// Both regions are ten times slower for 30 s.
#[derive(Clone)]
pub(crate) struct Regions {
    rt: Sim,
    eu: Region,
    us: Region,
}

/// A call waits for a worker before it reaches the service, so that it is slow only if it runs
/// during the slowdown.
#[derive(Clone)]
struct Region {
    workers: ConcurrencyLimiter,
    service: Service,
}

/// An overload that never ends leaves calls in the queues.
pub(crate) fn simulate<T>(seed: u64, scenario: impl AsyncFnOnce(Sim, Regions) -> T) -> T {
    let outcome = Explore::new().allow_leaks().run_seed(seed, async |rt| {
        let region = || Region {
            workers: ConcurrencyLimiter::new(&rt, USUAL.workers).unwrap(),
            service: Service::new(&rt, USUAL),
        };
        let regions = Regions { rt: rt.clone(), eu: region(), us: region() };
        scenario(rt, regions).await
    });
    outcome.unwrap_or_else(|failure| panic!("{failure}"))
}

impl Regions {
    pub(crate) async fn call(&self, host: &str) -> anyhow::Result<()> {
        let region = if host == "eu.example" { self.eu.clone() } else { self.us.clone() };
        let rt = self.rt.clone();
        let work = self.rt.spawn_isolated(async move {
            let _worker = region.workers.acquire().await.unwrap();
            let is_slow = SLOW_SECONDS.contains(&(rt.now() - Instant::ZERO).as_secs());
            region.service.set(if is_slow { SLOW } else { USUAL });
            region.service.call().await.unwrap();
        });
        Ok(work.detach_on_drop().await?)
    }

    /// Sends random traffic at `load` times the total capacity.
    ///
    /// Returns the share of the calls that succeed in each 10 s of a minute, which begins 10 s
    /// after the slowdown has ended.
    pub(crate) async fn after_a_slowdown<F>(&self, load: f64, call: impl Fn() -> F) -> [f64; 6]
    where
        F: Future<Output = bool> + Send + 'static,
    {
        self.shares_from(SLOW_SECONDS.end as usize + 10, load, call).await
    }

    /// Like [`after_a_slowdown`](Self::after_a_slowdown), for the minute from the second `first`.
    pub(crate) async fn shares_from<F>(
        &self,
        first: usize,
        load: f64,
        call: impl Fn() -> F,
    ) -> [f64; 6]
    where
        F: Future<Output = bool> + Send + 'static,
    {
        // It supplies only the arrivals, since it has only one service.
        let traffic = Traffic {
            service: USUAL,
            finishes_abandoned: true,
            rate: load * TOTAL_CAPACITY,
            disturbance: Disturbance::Hang,
            during: 0..0,
            seconds: first + 60,
        };
        let timeline = traffic.run(&self.rt, |_| call()).await;

        let starts = [0, 10, 20, 30, 40, 50].map(|offset| first + offset);
        let shares = starts.map(|from| timeline.success_rate(from..from + 10));
        println!("at a load of {load}: {shares:.2?}");
        shares
    }
}
