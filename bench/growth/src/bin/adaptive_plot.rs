//! Draws the guide's plot of an adaptive limit that follows a simulated service's capacity.
//!
//! `cargo run -p mtaio-growth --bin adaptive_plot` writes `docs/components/adaptive_limit.svg`.

#[path = "../plot.rs"]
mod plot;

use std::error::Error;
use std::time::Duration;

use mtaio::limit::{Adaptation, AdaptiveConcurrency, LimiterExt};
use mtaio::{ConfigError, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::overload::{Profile, Service, Shape, callers, judge};

use self::plot::{BLUE, Line, ORANGE};

/// The service's workers, for a minute each.
const CAPACITIES: [u32; 3] = [60, 25, 60];
const TICKS_PER_SECOND: usize = 4;

fn main() -> Result<(), Box<dyn Error>> {
    let (capacities, limits): (Vec<_>, Vec<_>) = Sim::run(0, simulate)?.into_iter().unzip();
    let dashed = format!("{ORANGE} stroke-dasharray='6 4'");
    let lines = [
        Line { name: "capacity", legend: 580, style: &dashed, values: &capacities },
        Line { name: "limit", legend: 700, style: BLUE, values: &limits },
    ];
    plot::save("adaptive_limit", "concurrent calls", &lines)
}

/// Returns the capacity and the limit at each tick.
async fn simulate(rt: Sim) -> Result<Vec<(u32, u32)>, ConfigError> {
    let profile = Profile::new(CAPACITIES[0], 200, Shape::Tail(3.0));
    let service = Service::new(&rt, profile);
    let limiter = AdaptiveConcurrency::new(&rt, Adaptation::new())?;
    let shared = (service.clone(), limiter.clone());
    let _callers = callers(&rt, 200, move || async move {
        let (service, limiter) = shared;
        let result = limiter.run_judged(judge, service.call()).await;
        assert!(matches!(result, Ok(Ok(_))), "a call failed: {result:?}");
    });

    let mut samples = Vec::new();
    for workers in CAPACITIES {
        service.set(Profile { workers, ..profile });
        for _ in 0..60 * TICKS_PER_SECOND {
            samples.push((workers, limiter.limit()));
            rt.sleep(Duration::from_secs(1) / TICKS_PER_SECOND as u32).await;
        }
    }
    Ok(samples)
}
