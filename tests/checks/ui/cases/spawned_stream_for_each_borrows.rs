//! A stream's `for_each` can't be spawned if its body borrows.

use futures_util::stream;
use mtaio::{DynRuntime, RuntimeExt, StreamExt};

async fn total() -> anyhow::Result<u64> {
    let mut sum = 0;
    let sizes = stream::iter(1..=3).map_async(2, async |n: u64| n * 2)?;
    sizes.for_each(async |size| sum += size.unwrap_or(0)).await;
    Ok(sum)
}

fn spawn(rt: &DynRuntime) {
    rt.spawn(total()).detach();
}

fn main() {}
