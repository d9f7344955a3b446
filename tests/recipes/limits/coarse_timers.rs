//! The burst that "Rate limits" advises for Windows, whose timers fire on ticks of 15.6 ms.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::SystemTime;

use futures::future::join_all;
use mtaio::limit::{Rate, RateLimiter};
use mtaio::{Instant, Runtime, Sleep, TaskName};
use mtaio_sim::Sim;

use crate::support::SECOND;

/// 64 ticks per second.
const TICK_NANOS: u64 = 15_625_000;

#[test]
fn a_burst_of_one_falls_short_of_the_rate() {
    for callers in [1, 20] {
        assert_eq!(calls_per_second(50, 1, callers), 32);
        assert_eq!(calls_per_second(100, 1, callers), 64);
        // The limiter makes up for 3 ms of each delay, so a tick admits up to four calls here.
        assert!(calls_per_second(1_000, 1, callers) <= 4 * 64);
    }
}

#[test]
fn the_advised_burst_reaches_the_full_rate() {
    assert_eq!([100, 1_000].map(advised_burst), [3, 17]);
    for callers in [1, 20] {
        for rate in [10, 30, 50, 62, 63, 100, 125, 250, 1_000, 5_000] {
            let reached = calls_per_second(rate, advised_burst(rate), callers);
            assert_eq!(reached, rate, "{callers} callers");
        }
    }
}

/// `1 + rate × 0.016 s`, rounded up.
fn advised_burst(rate: u32) -> u32 {
    1 + (rate * 16).div_ceil(1_000)
}

/// Returns the mean rate of callers that never pause, once they have used up the burst.
fn calls_per_second(rate: u32, burst: u32, callers: u32) -> u32 {
    Sim::run(0, async |sim| {
        let rt = Coarse(sim);
        let limiter = RateLimiter::new(&rt, Rate::per_second(rate).unwrap(), burst).unwrap();
        let start = rt.now() + SECOND;
        let end = start + 4 * SECOND;

        let callers = (0..callers).map(async |_| {
            let mut admitted = 0;
            while rt.now() < end {
                limiter.acquire().await.unwrap();
                admitted += u32::from((start..end).contains(&rt.now()));
            }
            admitted
        });
        let admitted: u32 = join_all(callers).await.into_iter().sum();
        (admitted + 2) / 4
    })
}

/// A runtime with an exact clock, whose timers fire on the first tick at or after their deadline.
#[derive(Clone)]
struct Coarse(Sim);

impl Runtime for Coarse {
    type Sleep = CoarseSleep;

    fn now(&self) -> Instant {
        self.0.now()
    }

    fn wall_clock(&self) -> SystemTime {
        self.0.wall_clock()
    }

    fn entropy(&self) -> u64 {
        self.0.entropy()
    }

    fn id_entropy(&self) -> u64 {
        self.0.id_entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> CoarseSleep {
        CoarseSleep(Box::pin(self.0.sleep_until(next_tick(deadline))))
    }

    fn spawn_detached<F>(&self, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.spawn_detached(name, future);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.0.spawn_blocking(job);
    }
}

struct CoarseSleep(Pin<Box<<Sim as Runtime>::Sleep>>);

impl Future for CoarseSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().poll(cx)
    }
}

impl Sleep for CoarseSleep {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.0.as_mut().reset(next_tick(deadline));
    }
}

fn next_tick(deadline: Instant) -> Instant {
    let tick = deadline.as_nanos().checked_next_multiple_of(TICK_NANOS);
    tick.map_or(Instant::MAX, Instant::from_nanos)
}
