//! An unboxed pipeline's `for_each` can't be spawned if its body borrows.

use futures_util::stream;
use mtaio::pipeline::pipeline;
use mtaio::{DynRuntime, RuntimeExt};

async fn total(rt: DynRuntime) -> anyhow::Result<u64> {
    let mut sum = 0;
    let doubled = pipeline::<std::io::Error>().map(|n: u64| n * 2).build()?;
    doubled.run(&rt, stream::iter(1..=3)).for_each(async |n| sum += n).await.into_result()?;
    Ok(sum)
}

fn spawn(rt: &DynRuntime) {
    rt.spawn(total(rt.clone())).detach();
}

fn main() {}
