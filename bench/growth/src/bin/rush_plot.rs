//! Draws the guide's plot of a policy in a rush, with and without a deadline.
//!
//! `cargo run -p mtaio-growth --bin rush_plot` writes `docs/components/rush.svg`.

#[path = "../plot.rs"]
mod plot;

use std::error::Error;

use mtaio_sim::Sim;
use mtaio_test::overload::{Patience, guide_rush};

use self::plot::{BLUE, Line, ORANGE};

const SECONDS_PER_SAMPLE: u32 = 5;

fn main() -> Result<(), Box<dyn Error>> {
    let simulate = |patience| Sim::run(0, async |rt| guide_rush(&rt, patience).await);
    let with = simulate(Patience::Deadline)?;
    let without = simulate(Patience::Caller(None))?;

    let [offered, with, without] = [with.offered, with.completed, without.completed].map(smooth);
    let lines = [
        Line {
            name: "offered",
            legend: 170,
            style: "stroke='#888' stroke-dasharray='6 4'",
            values: &offered,
        },
        Line { name: "succeed with the deadline stage", legend: 275, style: BLUE, values: &with },
        Line {
            name: "succeed if the caller just drops them",
            legend: 525,
            style: ORANGE,
            values: &without,
        },
    ];
    plot::save("rush", "calls per second", &lines)
}

fn smooth(counts: Vec<u32>) -> Vec<u32> {
    let samples = counts.chunks(SECONDS_PER_SAMPLE as usize);
    samples.map(|counts| counts.iter().sum::<u32>() / SECONDS_PER_SAMPLE).collect()
}
