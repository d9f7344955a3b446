//! 64 concurrent calls on a stream, each of which yields once.

use std::hint::black_box;
use std::pin::pin;

use futures::{Stream, StreamExt as _, stream};
use mtaio::StreamExt as _;

use super::pipelines::{CONCURRENCY, wait_once};
use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Target, TokioHost};

pub(super) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    let mapped = |count: u64| stream::iter(0..count).map_async(CONCURRENCY, wait_once);
    let calls = |count: u64| stream::iter(0..count).map(wait_once);

    catalog.add("`map_async`, unordered", move || {
        let ours =
            host.side(move |count| async move { drain(mapped(count)?.unordered(), count).await });
        let theirs =
            host.side(move |count| drain(calls(count).buffer_unordered(CONCURRENCY), count));
        Ok(Benchmark::new(ours).peer("`buffer_unordered`", Some(Target::Cpu(0.9)), theirs))
    });
    catalog.add("`map_async`, in order", move || {
        let ours = host.side(move |count| async move { drain(mapped(count)?, count).await });
        let theirs = host.side(move |count| drain(calls(count).buffered(CONCURRENCY), count));
        Ok(Benchmark::new(ours).peer("`buffered`", Some(Target::Cpu(0.8)), theirs))
    });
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
