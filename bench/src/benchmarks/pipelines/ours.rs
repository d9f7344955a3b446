//! A pipeline, which is built anew for each run.

use std::convert::Infallible;

use futures::stream;
use mtaio::pipeline::{Batch, Parallel, pipeline};
use mtaio_tokio::Tokio;

use super::{BATCH, CONCURRENCY, Work, increment, long_tail, sum, wait_once};
use crate::harness::Outcome;

pub(super) async fn run(rt: Tokio, work: Work, items: u64) -> Outcome<Vec<u64>> {
    let source = stream::iter(0..items);
    let begin = pipeline::<Infallible>();
    let (results, report) = match work {
        Work::Trivial => {
            let stage = async |item: u64| Ok::<_, Infallible>(increment(item).await);
            let stages = begin.then(stage).then(stage).then(stage);
            stages.build()?.run(&rt, source).collect().await
        }
        Work::Concurrent => {
            let call = async |item: u64| Ok::<_, Infallible>(wait_once(item).await);
            let stages = begin.map_async(Parallel::unordered(CONCURRENCY), call);
            stages.build()?.run(&rt, source).collect().await
        }
        Work::Batches => {
            let stages = begin.batch(Batch::size(BATCH), async |batch: Vec<u64>| {
                Ok::<_, Infallible>(sum(batch).await)
            });
            stages.build()?.run(&rt, source).collect().await
        }
        Work::Ordered { held } => {
            let call = async |item: u64| Ok::<_, Infallible>(long_tail(item).await);
            let stages = begin.map_async(Parallel::ordered(CONCURRENCY).lookahead(held), call);
            stages.build()?.run(&rt, source).collect().await
        }
    };
    Ok(report.into_result().map(|_| results)?)
}
