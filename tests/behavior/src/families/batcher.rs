//! Calls that are combined into batches, by position or by key, and a shutdown among them.

use std::fmt::Debug;

use futures_util::FutureExt;
use futures_util::future::{join_all, join3};
use mtaio::RuntimeExt;
use mtaio::policy::{Batcher, BatcherBuilder, BatcherError};

use crate::caller;
use crate::service::Fault;
use crate::world::{Error, World, ms};

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let service = w.clone();
    if w.choose("matching", "position key") == "position" {
        let builder = Batcher::builder(&w, move |ids| write(service, ids));
        drive(&w, builder, |id| id).await
    } else {
        let builder = Batcher::builder_keyed(&w, move |keys| look_up(service, keys));
        drive(&w, builder, |id| w.pick(("key", id)) % 6).await
    }
}

async fn write(w: World, ids: Vec<u64>) -> Vec<Result<u64, Fault>> {
    w.log("batch", format_args!("{ids:?}"));
    let result = w.call("service", ids[0]).await;

    let is_invalid = |id| w.flag("invalid_items") && id % 4 == 3;
    let results = ids.iter().map(|&id| match result {
        Ok(_) if is_invalid(id) => Err(Fault::Permanent),
        _ => result.map(|_| id),
    });
    results.take(if w.flag("truncates") { 2 } else { usize::MAX }).collect()
}

/// Returns the rows in reverse order. Key 0 has none, key 1 has two, and nobody asks for key 100.
async fn look_up(w: World, keys: Vec<u64>) -> Result<Vec<(u64, u64)>, Fault> {
    w.log("batch", format_args!("{keys:?}"));
    w.call("service", keys[0]).await?;

    let rows = keys.into_iter().rev().filter(|key| *key != 0).map(|key| (key, 10 * key));
    Ok(rows.chain([(1, 11), (100, 1_000)]).collect())
}

async fn drive<Out, E>(
    w: &World,
    builder: BatcherBuilder<u64, Out, E>,
    input: impl Fn(u64) -> u64,
) -> Result<(), Error>
where
    Out: Debug + Send + 'static,
    E: Send + 'static,
    Error: From<BatcherError<E>>,
{
    let batcher = configure(w, builder).build()?;
    let call = |id| {
        let call = batcher.call(input(id));
        call.map(|result| Ok(format!("{:?}", result?))).boxed_local()
    };
    let callers =
        caller::send(w, w.number("calls", "4 12 30"), ms(w.number("gap_ms", "40 4 200")), &call);

    let flushes = (0..w.number("flushes", "0 0 3")).map(async |id: u64| {
        w.sleep(w.about(ms(100 + 200 * id), ("flush", id))).await;
        w.log("flush", id);
        batcher.flush();
    });
    let shutdowns = (0..w.number("shutdowns", "0 0 1 2")).map(async |id: u64| {
        w.sleep(w.about(ms(w.number("stop_ms", "3000 400 80")), ("shutdown", id))).await;
        w.log("shutdown", id);
        let shutdown = batcher.shutdown().map(|()| Ok(String::new()));
        w.outcome("shut_down", id, &caller::wait(w, shutdown.boxed_local()).await);
    });
    join3(callers, join_all(flushes), join_all(shutdowns)).await;

    w.fields("batcher", &batcher.stats());
    Ok(())
}

fn configure<Out, E>(
    w: &World,
    mut builder: BatcherBuilder<u64, Out, E>,
) -> BatcherBuilder<u64, Out, E> {
    if let Some(inputs) = w.optional("max_size", "none 3 3 1") {
        builder = builder.max_size(inputs);
    }
    if let Some(weight) = w.optional("max_weight", "none none 5 12") {
        builder = builder.max_weight(weight, |input| *input as usize % 7);
    }
    if let Some(delay) = w.time("max_delay", "none 150 1000") {
        builder = builder.max_delay(delay);
    }
    if let Some(calls) = w.optional("concurrency", "none 1 2") {
        builder = builder.concurrency(calls);
    }
    if let Some(limit) = w.time("timeout", "none none 110 2000") {
        builder = builder.timeout(limit);
    }
    builder
}
