//! The combinators of `futures`, in one task.

use futures::{StreamExt, stream};

use super::{BATCH, CONCURRENCY, Work, increment, limited_long_tail, sum, wait_once};
use crate::harness::Outcome;

pub(super) async fn run(work: Work, items: u64) -> Outcome<Vec<u64>> {
    let source = stream::iter(0..items);
    Ok(match work {
        Work::Trivial => source.then(increment).then(increment).then(increment).collect().await,
        Work::Concurrent => source.map(wait_once).buffer_unordered(CONCURRENCY).collect().await,
        Work::Batches => source.chunks(BATCH).then(sum).collect().await,
        Work::Ordered { held } => {
            source.map(|item| limited_long_tail(item, held)).buffered(held).collect().await
        }
    })
}
