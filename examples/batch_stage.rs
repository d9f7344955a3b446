//! A pipeline that processes items in batches, including an incomplete last one.
//!
//! ```text
//! cargo run --example batch_stage -- --runtime smol
//! ```
//!
//! It prints the results, and exits with an error if they are wrong.

use std::convert::Infallible;
use std::process::ExitCode;

use futures::stream;
use mtaio::Runtime;
use mtaio::pipeline::{Batch, RunEnd, pipeline};

mod common;

/// Sums the numbers in a batch.
async fn process_batch(batch: Vec<u32>) -> Result<String, Infallible> {
    Ok(format!("{batch:?} come to {}", batch.iter().sum::<u32>()))
}

fn main() -> ExitCode {
    common::run(batches)
}

async fn batches<R: Runtime>(rt: R, sabotage: bool) -> Result<(), String> {
    let pipeline = pipeline::<Infallible>()
        .filter(|n: &u32| n % 10 != 4)
        .batch(Batch::size(if sabotage { 2 } else { 3 }), process_batch)
        .build()
        .map_err(|error| error.to_string())?;

    let (told, report) = pipeline.run(&rt, stream::iter(1..=8)).collect().await;
    for line in &told {
        println!("{line}");
    }
    println!("{} of {} items were delivered", report.delivered, report.taken);

    if told != ["[1, 2, 3] come to 6", "[5, 6, 7] come to 18", "[8] come to 8"] {
        return Err(format!("wrong batches: {told:?}"));
    }
    let ends = (report.taken, report.delivered, report.filtered, report.end);
    if ends != (8, 7, 1, RunEnd::Finished) {
        return Err(format!("wrong report: {report:?}"));
    }
    Ok(())
}
