//! The consumers. All acknowledge each message as the example does, and wait for the confirmation.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Result, anyhow, ensure};
use async_nats::jetstream::Message;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use mtaio::CancellationToken;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Broker, BrokerSource, Parallel, Reply, pipeline};
use mtaio_tokio::Tokio;

use crate::LEASE;
use crate::nats::Nats;

const CONCURRENCY: usize = 64;

pub(crate) async fn with_pipeline(nats: Nats, messages: u64) -> Result<()> {
    let rt = Tokio::current()?;
    let source = BrokerSource::builder(nats).lease(LEASE).build(&rt)?;

    let stop = CancellationToken::new();
    let done = stop.clone();
    let left = Arc::new(AtomicU64::new(messages));
    let stage = async move |message: Arc<Message>| {
        work(&message).await;
        if left.fetch_sub(1, Ordering::Relaxed) == 1 {
            done.cancel();
        }
        anyhow::Ok(())
    };
    let calls =
        pipeline::<anyhow::Error>().map_async(Parallel::unordered(CONCURRENCY), stage).build()?;

    let report = calls.serve(&rt, &source).until(&stop).await.into_result().flatten_err()?;
    ensure!(report.finished >= messages, "finished {} of {messages}", report.finished);
    Ok(())
}

pub(crate) async fn with_fetch(nats: Nats, messages: u64) -> Result<()> {
    let batches = stream::repeat(()).then(|()| nats.fetch(CONCURRENCY));
    let fetched = batches.map_ok(|batch| stream::iter(batch).map(Ok)).try_flatten();
    plain_loop(&nats, fetched.take(messages.try_into()?)).await
}

pub(crate) async fn with_prefetch(nats: Nats, messages: u64) -> Result<()> {
    let fetched = nats.consumer.messages().await?.err_into();
    plain_loop(&nats, fetched.take(messages.try_into()?)).await
}

/// Neither renews leases nor handles failures.
async fn plain_loop(
    nats: &Nats,
    messages: impl Stream<Item = Result<Message, async_nats::Error>>,
) -> Result<()> {
    let process = |message| async move {
        work(&message).await;
        nats.reply(&message, Reply::Done).await
    };
    messages.try_for_each_concurrent(CONCURRENCY, process).await.map_err(|error| anyhow!(error))
}

async fn work(message: &Message) {
    std::hint::black_box(&message.payload);
    tokio::task::yield_now().await;
}
