//! A consumer serves a `BrokerSource`, and is replaced by another in a deploy.

mod model;

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::join;
use mtaio::pipeline::{Batch, BrokerSource, Parallel, pipeline};
use mtaio::time::Backoff;
use mtaio::{CancellationToken, RuntimeExt};

use self::model::{Message, Model};
use crate::service::Fault;
use crate::world::{Error, World, ms};

/// How long the last consumer may take to empty the queue.
const MAX_SECONDS: u32 = 120;
/// How long it works on a backlog, which it needn't finish.
const BACKLOG_SECONDS: u32 = 12;

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let broker = Model::new(&w);

    let how = w.choose("deploy", "none none token token drop");
    if how != "none" {
        let after = w.about(ms(w.number("deploy_ms", "400 50 3000")), "deploy");
        let patience = if how == "drop" { after } else { ms(120_000) };
        let consumer = consume(&w, &broker, w.sleep(after).boxed_local());
        w.give_up_after(patience, consumer).await.transpose()?;
        broker.disconnect();
    }

    let seconds = if broker.has_backlog() { BACKLOG_SECONDS } else { MAX_SECONDS };
    let emptied = async {
        for _ in (0..seconds).take_while(|_| !broker.is_empty()) {
            w.sleep(ms(1_001)).await;
        }
    };
    consume(&w, &broker, emptied.boxed_local()).await?;

    if broker.has_backlog() {
        broker.secure_queued();
    }
    Ok(())
}

/// Serves until `end`, and then stops gracefully.
async fn consume(w: &World, broker: &Model, end: impl Future<Output = ()>) -> Result<(), Error> {
    let worker = w.clone();
    let sink = broker.clone();
    let orders = pipeline::<Error>()
        .map_async(
            Parallel::unordered(w.number("parallel", "8 1")),
            move |message: Arc<Message>| work(worker.clone(), message.id).boxed(),
        )
        .batch(Batch::size(w.number("batch", "1 8")).within(ms(150)), move |ids: Vec<u64>| {
            sink.clone().store(ids).boxed()
        })
        .build()?;

    let source = source(w, broker)?;
    let stop = CancellationToken::new();
    let serve = orders.serve(w, &source).until(&stop);
    let serve = serve.drain_within(ms(w.number("drain", "10000 300")));
    let (report, ()) = join(serve.into_future(), end.map(|()| stop.cancel())).await;

    w.fields("served", &report);
    w.fields("source", &source.stats());
    Ok(())
}

fn source(w: &World, broker: &Model) -> Result<BrokerSource<Model>, Error> {
    let mut builder = BrokerSource::builder(broker.clone());
    if let Some(lease) = broker.lease() {
        builder = builder.lease(lease);
    }
    if let Some(attempts) = w.optional("max_attempts", "none 3 3") {
        builder = builder.max_attempts(attempts);
        if w.flag("max_deliveries") {
            builder = builder.max_deliveries(attempts + 1);
        }
    }
    if w.flag("backoff") {
        builder = builder.backoff(Backoff::exponential(ms(300)));
    }
    Ok(builder.build(w)?)
}

async fn work(w: World, id: u64) -> Result<u64, Error> {
    w.call("work", id).await.map_err(Fault::marked)
}
