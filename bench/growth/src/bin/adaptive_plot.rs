//! Draws the guide's plot of an adaptive limit that follows a simulated service's capacity.
//!
//! `cargo run -p mtaio-growth --bin adaptive_plot` writes `docs/components/adaptive_limit.svg`. rustdoc doesn't
//! copy images, so it also writes the same picture as a data URL, which `src/guide.rs` includes.

#[path = "../../../../tests/common/service.rs"]
mod service;

use std::error::Error;
use std::fmt::{self, Write};
use std::fs;
use std::path::Path;
use std::time::Duration;

use mtaio::limit::{Adaptation, AdaptiveConcurrency, LimiterExt};
use mtaio::{ConfigError, RuntimeExt};
use mtaio_sim::Sim;

use self::service::{Profile, Service, Shape, callers, judge};

/// The service's workers, for a minute each.
const CAPACITIES: [u32; 3] = [60, 25, 60];
const TICKS_PER_SECOND: usize = 4;

fn main() -> Result<(), Box<dyn Error>> {
    let (capacities, limits): (Vec<_>, Vec<_>) = Sim::run(0, simulate)?.into_iter().unzip();
    let svg = draw(&capacities, &limits)?;

    let mut url = String::from("data:image/svg+xml,");
    for char in svg.chars() {
        if char.is_ascii_alphanumeric() || "-./:='".contains(char) {
            url.push(char);
        } else {
            write!(url, "%{:02X}", u32::from(char))?;
        }
    }

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    fs::write(root.join("docs/components/adaptive_limit.svg"), svg)?;
    fs::write(root.join("docs/components/adaptive_limit.uri"), url + "\n")?;
    Ok(())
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

fn draw(capacities: &[u32], limits: &[u32]) -> Result<String, fmt::Error> {
    let top = limits.iter().chain(capacities).max().unwrap_or(&1).next_multiple_of(20);
    let x = |tick: usize| 45 + tick;
    let y = |calls: u32| 285 - 240 * calls / top;
    let right = x(limits.len());

    let mut svg = String::from(
        "<svg xmlns='http://www.w3.org/2000/svg' width='800' height='320' viewBox='0 0 800 320' \
         font-family='sans-serif' font-size='13' fill='#333'>\n\
         <rect width='800' height='320' fill='#fff'/>\n\
         <text x='12' y='24'>concurrent calls</text>\n",
    );
    for calls in (0..=top).step_by(20) {
        writeln!(svg, "<path d='M{} {}H{right}' stroke='#e4e4e4'/>", x(0), y(calls))?;
        writeln!(svg, "<text x='37' y='{}' text-anchor='end'>{calls}</text>", y(calls) + 4)?;
    }
    for tick in (0..=limits.len()).step_by(30 * TICKS_PER_SECOND) {
        let seconds = tick / TICKS_PER_SECOND;
        writeln!(svg, "<text x='{}' y='306' text-anchor='middle'>{seconds} s</text>", x(tick))?;
    }

    for (name, values, legend, style) in [
        ("capacity", capacities, 580, "stroke='#d55e00' stroke-dasharray='6 4'"),
        ("limit", limits, 700, "stroke='#0072b2'"),
    ] {
        write!(svg, "<path d='M{legend} 20h26M{} {}", x(0), y(values[0]))?;
        for tick in (1..values.len()).filter(|&tick| values[tick] != values[tick - 1]) {
            write!(svg, "H{}V{}", x(tick), y(values[tick]))?;
        }
        writeln!(svg, "H{right}' fill='none' stroke-width='2' {style}/>")?;
        writeln!(svg, "<text x='{}' y='24'>{name}</text>", legend + 32)?;
    }
    Ok(svg + "</svg>\n")
}
