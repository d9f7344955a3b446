//! Events that are written in batches, to a sink that can be slow or fail.

use std::panic::resume_unwind;

use futures_util::FutureExt;
use futures_util::future::{join, join_all, join3};
use mtaio::queue::{BatchWriter, FlushError};
use mtaio::time::{Backoff, Deadline};
use mtaio::{Instant, Retryable, Runtime, RuntimeExt, with_causes};

use crate::caller;
use crate::service::Fault;
use crate::world::{Error, World, ms};

const INVALID: &str = "an event is invalid";

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let writer = writer(&w)?;
    let put = |id| put(&w, &writer, id).boxed_local();
    let puts =
        caller::send(&w, w.number("events", "4 12 40"), ms(w.number("gap_ms", "100 10 600")), &put);
    let flushes = join_all((0..w.number("flushes", "0 0 1 3")).map(|id| flush(&w, &writer, id)));
    join3(puts, flushes, stop(&w, &writer)).await;
    w.fields("events", &writer.stats());

    // This outlasts the shutdown that the drop begins.
    drop(writer);
    w.sleep(ms(40_000)).await;
    Ok(())
}

fn writer(w: &World) -> Result<BatchWriter<u64>, Error> {
    let mut builder = BatchWriter::builder(w, w.number("max_size", "100 3 1"));
    if let Some(delay) = w.time("max_delay", "none none 50 5000") {
        builder = builder.max_delay(delay);
    }
    if let Some(items) = w.optional("max_pending", "none none 2 8") {
        builder = builder.max_pending(items);
    }
    if let Some(weight) = w.optional("max_weight", "none none 3 10") {
        builder = builder.max_weight(weight, |id| *id as usize % 5);
        if let Some(weight) = w.optional("max_pending_weight", "none 6") {
            builder = builder.max_pending_weight(weight);
        }
    }
    if let Some(limit) = w.time("timeout", "none none 400") {
        builder = builder.timeout(limit);
    }
    builder = match w.choose("backoff", "default constant exponential") {
        "constant" => builder.backoff(Backoff::constant(ms(700))),
        "exponential" => builder.backoff(Backoff::exponential(ms(70))),
        _ => builder,
    };
    builder = match w.choose("max_retry_time", "default default zero short never") {
        "zero" => builder.max_retry_time(ms(0)),
        "short" => builder.max_retry_time(ms(2_000)),
        "never" => builder.max_retry_time(None),
        _ => builder,
    };

    let hook = w.choose("on_discard", "none logs logs panics");
    if hook != "none" {
        let w = w.clone();
        builder = builder.on_discard(move |events, error| {
            w.log("on_discard", format_args!("{events:?} {}", with_causes(error)));
            if hook == "panics" {
                resume_unwind(Box::new("a bug in the hook"));
            }
        });
    }

    let w = w.clone();
    Ok(builder.build(move |events| write(w, events), |error| error.to_string() == INVALID)?)
}

async fn write(w: World, events: Vec<u64>) -> Result<(), Error> {
    let has_deadline = Deadline::current().is_some();
    w.log("write", format_args!("{events:?}, deadline: {has_deadline}"));

    // Unlike the service's own faults, this fails many attempts in a row, and then ends.
    let outage = w.time("outage_ms", "none none none 2500 20000");
    if outage.is_some_and(|lasts| w.now() < Instant::ZERO + lasts) {
        w.sleep(w.about(ms(20), w.now())).await;
        return Err(Fault::Outage.into());
    }

    w.call("sink", events[0]).await.map_err(Fault::marked)?;
    if w.flag("invalid") && events.contains(&2) {
        return Err(INVALID.into());
    }
    for _ in events {
        w.deliver("written");
    }
    Ok(())
}

async fn put(w: &World, writer: &BatchWriter<u64>, id: u64) -> Result<String, Error> {
    let mark = writer.mark();
    match w.choose("put", "try_put put acknowledged") {
        "try_put" => writer.try_put(id)?,
        "put" => writer.put(id).await?,
        _ => {
            writer.put(id).await?;
            writer.flush_since(mark, ms(5_000)).await?;
        }
    }
    Ok(String::new())
}

async fn flush(w: &World, writer: &BatchWriter<u64>, id: u64) {
    w.sleep(w.about(ms(500 + 400 * id), ("flush", id))).await;
    w.log("flush", id);

    let flush = writer.flush(ms(w.number("flush_limit", "5000 5000 150 0")));
    let flush = flush.map(|result| Ok(result.map(|()| String::new()).map_err(describe)?));
    w.outcome("flushed", id, &caller::wait(w, flush.boxed_local()).await);
}

async fn stop(w: &World, writer: &BatchWriter<u64>) {
    w.sleep(w.about(ms(w.number("stop_ms", "20000 3000 3000 600")), "stop")).await;

    let shut_down = async |id| {
        w.log("shutdown", id);
        let result = writer.shutdown(ms(w.number("limit", "5000 5000 150 0"))).await;
        w.outcome("stopped", id, &result.map_err(describe));
    };
    match w.choose("stop", "drop shutdown shutdown concurrent cancelled deadline") {
        "shutdown" => shut_down(0).await,
        "concurrent" => {
            let second = w.sleep(w.about(ms(60), "second")).then(|()| shut_down(1));
            join(shut_down(0), second).await;
        }
        "cancelled" => {
            w.give_up_after(w.about(ms(60), "leave"), shut_down(0)).await;
        }
        "deadline" => Deadline::after(w, ms(40)).attach(shut_down(0)).await,
        _ => {}
    }
}

fn describe(error: FlushError) -> String {
    format!("{}; retryable: {}", with_causes(&error), error.is_retryable())
}
