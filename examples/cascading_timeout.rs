//! Asks carriers for a shipping quote with cascading timeouts: each attempt gets more time than the
//! previous one, and a flat rate is the fallback.
//!
//! ```text
//! cargo run --example cascading_timeout -- --runtime smol
//! ```

mod common;

use std::time::Duration;
use std::{future, io};

use mtaio::time::{Elapsed, Step, cascade};
use mtaio::{Runtime, RuntimeExt};

const TIMEOUTS: [Duration; 3] =
    [Duration::from_millis(50), Duration::from_millis(200), Duration::from_millis(400)];

const FLAT_RATE: u32 = 15;

/// Stands in for a carrier's API, and returns a price in dollars.
async fn request_quote(rt: &impl Runtime, carrier: &str) -> io::Result<u32> {
    match carrier {
        "Fast Freight" => Ok(9),
        "Slow Shipping" => {
            rt.sleep(Duration::from_millis(100)).await;
            Ok(7)
        }
        _ => future::pending().await,
    }
}

async fn quote(rt: &impl Runtime, carrier: &str) -> anyhow::Result<u32> {
    let attempt = async |step: Step| {
        println!("  attempt {}, with a timeout of {:?}", step.index + 1, step.limit);
        request_quote(rt, carrier).await
    };
    let flat_rate = async |_: Elapsed| {
        println!("  every attempt timed out, falling back to the flat rate");
        Ok(FLAT_RATE)
    };

    // Only a timeout leads to the next attempt. An error is returned immediately.
    Ok(cascade(rt, TIMEOUTS, attempt)?.fallback(flat_rate).await?)
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    for carrier in ["Fast Freight", "Slow Shipping", "Offline Express"] {
        println!("requesting a quote from {carrier}");
        let price = quote(&rt, carrier).await?;
        println!("  shipping costs ${price}");
    }
    Ok(())
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
