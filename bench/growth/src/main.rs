//! Measures the CPU time and memory of each component that holds many items, at 1, 10 and 100 times its usual size.
//!
//! ```text
//! cargo run --profile bench -p mtaio-growth               # all, half a minute
//! cargo run --profile bench -p mtaio-growth -- queue      # the parts with `queue` in their name
//! ```
//!
//! A component is filled with `n` items, used, and emptied. `ns` is the CPU time per item, `growth`
//! the ratio of the largest size to the smallest, `peak` the most memory that was in use at the
//! largest size and `kept` what the emptied part still holds. Rows with a growth above 2, or with
//! more than a sixteenth of the peak kept, are marked, and the exit code is 1 then.
//!
//! Rows in parentheses are for comparison: more memory is slower memory, so a plain vector and tokio's
//! own tasks grow a little too. Repeat a marked row before you trust it, as a busy machine slows the
//! largest size most.

#![allow(clippy::disallowed_methods)] // It measures by the real clock.

mod cpu;
mod measure;
mod parts;

use std::error::Error;
use std::process::ExitCode;

use crate::measure::Figures;

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let filter = std::env::args().nth(1).unwrap_or_default();
    println!(
        "{:<34} {:>7} {:>9} {:>9} {:>9} {:>7} {:>9} {:>9}",
        "part", "1x", "ns 1x", "ns 10x", "ns 100x", "growth", "peak", "kept"
    );
    let mut marked = 0;
    for part in parts::all().into_iter().filter(|part| part.name.contains(&filter)) {
        let figures = Figures::of(&part)?;
        let [one, ten, hundred] = figures.nanos.map(|nanos| match nanos {
            Some(nanos) => format!("{nanos:.0}"),
            None => "too long".into(),
        });
        let growth = figures.growth().map_or("-".into(), |growth| format!("{growth:.1}"));
        let [peak, kept] = [figures.peak, figures.kept].map(|bytes| format!("{} KiB", bytes >> 10));
        let mark = figures.marks();
        marked += usize::from(!mark.is_empty());
        println!(
            "{:<34} {:>7} {one:>9} {ten:>9} {hundred:>9} {growth:>7} {peak:>9} {kept:>9}{mark}",
            part.name, part.usual
        );
    }
    Ok(ExitCode::from(u8::from(marked > 0)))
}
