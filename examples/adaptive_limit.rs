//! A backfill that slows down while its database is overloaded, and speeds up when it is idle.
//!
//! Each resource has its own rate. By default, a load above 90% cuts it by a fifth, and a load
//! below 50% raises it by a fifth. While the load is above 80%, calls run at half their rate.
//!
//! ```text
//! cargo run --example adaptive_limit -- --runtime smol
//! ```

mod common;

use mtaio::Runtime;
use mtaio::limit::{AdaptiveRateLimiter, Rate};

/// Stands in for the CPU load that the database reports before each batch.
const LOADS: [f64; 5] = [0.6, 0.95, 0.7, 0.2, 0.1];

const BATCH_SIZE: u32 = 10;

async fn write_batch(limiter: &AdaptiveRateLimiter) -> anyhow::Result<()> {
    for _row in 0..BATCH_SIZE {
        limiter.acquire("database").await?;
        // Write the row here.
    }
    Ok(())
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    let limiter: AdaptiveRateLimiter = AdaptiveRateLimiter::new(&rt)
        .initial(Rate::per_second(100)?)?
        .between(Rate::per_second(10)?, Rate::per_second(200)?)?;

    for load in LOADS {
        let rate = limiter.adjust_rate("database", load)?.to_hertz();
        let note = if load > 0.8 { ", halved until the load drops" } else { "" };
        println!("database load is {:.0}%: the limit is {rate:.0} rows/s{note}", load * 100.0);

        let start = rt.now();
        write_batch(&limiter).await?;
        println!("  wrote {BATCH_SIZE} rows in {:.0?}", rt.now() - start);
    }

    let rate = limiter.rate("search index").to_hertz();
    println!("the search index has its own limit, which is still {rate:.0} rows/s");
    Ok(())
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
