//! par-stream, with its default of one worker per core unless the work sets the concurrency.

use futures::{StreamExt, stream};
use par_stream::ParStreamExt;

use super::{BATCH, CONCURRENCY, Work, increment, long_tail, sum, wait_once};
use crate::harness::Outcome;

pub(super) async fn run(work: Work, items: u64) -> Outcome<Vec<u64>> {
    let source = stream::iter(0..items);
    let results = match work {
        Work::Trivial => source
            .par_then(None, increment)
            .par_then(None, increment)
            .par_then(None, increment)
            .boxed(),
        Work::Concurrent => source.par_then_unordered(CONCURRENCY, wait_once).boxed(),
        Work::Batches => source.chunks(BATCH).par_then(None, sum).boxed(),
        // Its reorder buffer has no limit.
        Work::Ordered { .. } => source.par_then(CONCURRENCY, long_tail).boxed(),
    };
    Ok(results.collect().await)
}
