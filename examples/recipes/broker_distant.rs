// Keeps a stage busy although its broker is far away. It needs the futures crate.
//
// Put a `buffer` in front of the stage, large enough for the messages of two round trips. Suppose
// that a round trip takes 20 ms, and the stage runs 16 calls of 10 ms concurrently. The buffer then
// raises the throughput from 400 to 1,600 messages a second.
//
// A source makes one fetch at a time. With ten messages per fetch, as on SQS, the same round trip
// allows only 500 messages a second. For more, serve several sources with one pipeline. Four
// sources reach 2,000 messages a second.
//
// A run that stops still processes its buffered messages, so make `drain_within` long enough for
// that. Each source's run has its own concurrency limits and batches, so `by_key` keeps the order
// only within one source.

use std::sync::Arc;

use futures::future::join_all;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Broker, BrokerSource, Parallel, pipeline};
use mtaio::{CancellationToken, Runtime};

async fn bill<M>(_message: Arc<M>) -> anyhow::Result<()> {
    Ok(())
}

// Build each source separately, since clones share one fetch.
async fn serve_all<B: Broker>(
    rt: &impl Runtime,
    sources: &[BrokerSource<B>],
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let billing = pipeline::<anyhow::Error>()
        .map(|message: Arc<B::Message>| message) // A buffer can't be the first stage.
        .buffer(64)
        .map_async(Parallel::unordered(16), bill)
        .build()?;

    let runs = sources.iter().map(|source| async {
        let report = billing.serve(rt, source).until(stop).await;
        stop.cancel(); // If one run fails, stop the others.
        report
    });
    for report in join_all(runs).await {
        println!("{} orders billed", report.into_result().flatten_err()?.finished);
    }
    Ok(())
}
