//! The future of a boxed pipeline's body can't change a capture.

use futures_util::stream;
use mtaio::DynRuntime;
use mtaio::pipeline::BoxPipeline;

async fn total(rt: &DynRuntime, doubled: &BoxPipeline<u64, u64, String>) -> u64 {
    let mut sum = 0;
    let _report = doubled.run(rt, stream::iter(1..=3)).for_each(async |n| sum += n).await;
    sum
}

fn main() {}
