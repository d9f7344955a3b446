//! A slow stage feeds timed batches, and the drain has about as much time as it needs.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::iter;
use mtaio::pipeline::{Batch, Many, Parallel, pipeline};
use mtaio::{CancellationToken, RuntimeExt};

use super::stages::{Bulk, Step};
use super::{Stages, key, split};
use crate::world::{Error, World, ms};

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let stage_time = ms(w.number("stage_ms", "14000 8000 2000"));
    let sink_time = ms(w.number("sink_ms", "7000 2000 12000"));
    let (stages, sink_calls) = stages(&w, stage_time, sink_time)?;

    // The drain time if each open batch leaves once, after its last item has arrived.
    let needed = stage_time + sink_time * sink_calls;
    let drain = needed * w.number("drain_percent", "120 90 105 105 150 200 300") / 100;

    let stop = CancellationToken::new();
    let cancel = async {
        w.sleep(w.about(stage_time * w.number("rounds", "2 1 4"), "stop")).await;
        w.log("cancel", "");
        stop.cancel();
    };
    let run = stages.run(&w, iter(0..).boxed()).until(&stop).drain_within(drain);
    let (report, ()) = join(run.for_each(async |item| w.log("output", item)), cancel).await;

    w.fields("report", &report);
    Ok(())
}

/// Also returns how many calls of a sink follow each other in a drain.
fn stages(w: &World, stage: Duration, sink: Duration) -> Result<(Stages<Many>, u32), Error> {
    let mut batch = Batch::size(w.number("batch", "100 100 8"));
    if let Some(time) = w.time("batch_within", "60000 60000 60000 20000 none") {
        batch = batch.within(time);
    }
    let concurrency = w.optional("batch_concurrency", "none none 3");
    if let Some(calls) = concurrency {
        batch = batch.concurrency(calls);
    }

    let parallel = Parallel::unordered(w.number("parallel", "5 2"));
    let slow = pipeline::<Error>().map_async(parallel, Step::new(w, "first").taking(stage));
    let sink = |name| Bulk(Step::new(w, name).taking(sink));

    Ok(match w.choose("stage", "batch batch keyed_batch two_batches") {
        "batch" => (slow.batch(batch, sink("second")).build()?.boxed(), 1),
        "keyed_batch" => {
            let keyed = slow.batch(batch, sink("second")).by_key(3, key);
            (keyed.build()?.boxed(), if concurrency.is_some() { 1 } else { 3 })
        }
        _ => {
            let rows = slow.batch(batch, sink("second")).flat_map(split);
            (rows.batch(batch, sink("third")).build()?.boxed(), 2)
        }
    })
}
