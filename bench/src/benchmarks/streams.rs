//! 64 concurrent calls on a stream, each of which yields once.

use std::hint::black_box;
use std::pin::pin;

use futures::{Stream, StreamExt as _, stream};
use mtaio::StreamExt as _;

use super::pipelines::{CONCURRENCY, wait_once};
use crate::harness::{Benchmark, Outcome, Target, TokioHost};

pub(super) fn benchmarks(host: &TokioHost) -> [Benchmark; 2] {
    let ours = |count: u64| stream::iter(0..count).map_async(CONCURRENCY, wait_once);
    let calls = |count: u64| stream::iter(0..count).map(wait_once);
    let unordered =
        host.side(move |count| async move { drain(ours(count)?.unordered(), count).await });
    let ordered = host.side(move |count| async move { drain(ours(count)?, count).await });
    [
        Benchmark::new("`map_async`, unordered", unordered).peer(
            "`buffer_unordered`",
            Some(Target::Cpu(0.9)),
            host.side(move |count| drain(calls(count).buffer_unordered(CONCURRENCY), count)),
        ),
        Benchmark::new("`map_async`, in order", ordered).peer(
            "`buffered`",
            Some(Target::Cpu(0.8)),
            host.side(move |count| drain(calls(count).buffered(CONCURRENCY), count)),
        ),
    ]
}

async fn drain(results: impl Stream, expected: u64) -> Outcome {
    let mut results = pin!(results);
    let mut count = 0;
    while let Some(result) = results.next().await {
        black_box(result);
        count += 1;
    }
    if count == expected { Ok(()) } else { Err(format!("{count} results of {expected}").into()) }
}
