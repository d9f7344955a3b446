//! Smooths a temperature sensor's readings with a sliding window, and uploads them in time-based
//! batches.
//!
//! ```text
//! cargo run --example stream_windows -- --runtime smol
//! ```

mod common;

use std::pin::pin;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use mtaio::{Runtime, RuntimeExt, StreamExt as _};

/// Each reading in °C, with the milliseconds since the previous one. They arrive in three bursts.
const READINGS: [(f64, u64); 6] =
    [(20.0, 0), (21.0, 10), (22.0, 10), (29.0, 150), (24.0, 10), (22.0, 150)];

/// Stands in for a sensor.
fn readings(rt: &impl Runtime) -> impl Stream<Item = f64> {
    stream::iter(READINGS).then(move |(celsius, delay)| async move {
        rt.sleep(Duration::from_millis(delay)).await;
        celsius
    })
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    println!("moving average of the last 3 readings");
    let mut windows = pin!(readings(&rt).window(3, 1)?.without_tail());
    while let Some(window) = windows.next().await {
        let average = window.iter().sum::<f64>() / window.len() as f64;
        println!("  {window:?} averages {average:.1} °C");
    }

    // A batch is delivered on time even if the sensor has gone quiet. The sensor isn't read during
    // an upload, so if uploads are slow, feed its readings into a channel from another task.
    println!("uploads, each within 50ms of its first reading");
    let start = rt.now();
    let mut uploaded = 0;
    let mut batches = pin!(readings(&rt).timed(&rt).batch_by_time(Duration::from_millis(50))?);
    while let Some(batch) = batches.next().await {
        println!("  at {:.0?}: uploading {batch:?}", rt.now() - start);
        uploaded += batch.len();
    }
    println!("uploaded {uploaded} readings");
    Ok(())
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
