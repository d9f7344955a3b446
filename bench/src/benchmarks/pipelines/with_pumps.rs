//! pumps, as in its README.

use pumps::{Concurrency, Pipeline};

use super::with_tasks::collect;
use super::{BATCH, CONCURRENCY, Work, increment, limited_long_tail, sum, wait_once};
use crate::harness::Outcome;

pub(super) async fn run(work: Work, items: u64) -> Outcome<Vec<u64>> {
    let source = Pipeline::from_iter(0..items);
    let stages = match work {
        Work::Trivial => source
            .map(increment, Concurrency::serial())
            .map(increment, Concurrency::serial())
            .map(increment, Concurrency::serial()),
        Work::Concurrent => source.map(wait_once, Concurrency::concurrent_unordered(CONCURRENCY)),
        Work::Batches => source.batch(BATCH).map(sum, Concurrency::serial()),
        Work::Ordered { held } => source
            .map(move |item| limited_long_tail(item, held), Concurrency::concurrent_ordered(held)),
    };

    let (output, tasks) = stages.build();
    let results = collect(output).await;
    tasks.await?;
    Ok(results)
}
