//! A source with bursts, one operator, and a consumer that can be slow or leave early.

use std::fmt::Debug;
use std::panic::AssertUnwindSafe;

use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, LocalBoxStream};
use futures_util::{FutureExt, Stream, StreamExt as _};
use mtaio::queue::Overflow;
use mtaio::stream::retry_stream;
use mtaio::time::Backoff;
use mtaio::{Retryable, Runtime, RuntimeExt, StreamExt};

use crate::service::Fault;
use crate::world::{Error, World, ms};

/// The items of any operator, as text.
type Output<'a> = LocalBoxStream<'a, String>;

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let kinds = "counted timed timed timed map map for_each retry group_by broadcast";
    let output = match w.choose("kind", kinds) {
        "counted" => counted(&w)?,
        "timed" => timed(&w)?,
        "map" => mapped(&w)?,
        "retry" => retried(&w)?,
        "for_each" => return for_each(&w).await,
        "group_by" => return group_by(&w).await,
        _ => return broadcast(&w).await,
    };
    consume(&w, 0, output).await;
    Ok(())
}

fn source(w: &World, first: u64) -> BoxStream<'_, u64> {
    let guard = w.guard("source");
    let items = stream::iter(first..w.number("items", "7 20 20 0"));
    let items = items.then(move |item| {
        let _owned = &guard;
        produce(w, item)
    });
    items.boxed()
}

async fn produce(w: &World, item: u64) -> u64 {
    if let Some(mean) = w.time("source_ms", "none 30 30 150") {
        w.sleep(w.about(mean, ("source", item))).await;
    }
    if w.flag("bursts") && item % 5 == 4 {
        w.sleep(w.about(ms(700), ("quiet", item))).await;
    }
    w.log("read", item);
    item
}

fn describe<'a>(items: impl Stream<Item: Debug> + 'a) -> Output<'a> {
    items.map(|item| format!("{item:?}")).boxed_local()
}

fn counted(w: &World) -> Result<Output<'_>, Error> {
    let items = source(w, 0);
    let size = w.number("size", "3 1 5");
    let slide = || w.number("slide", "1 3 4");

    Ok(match w.choose("counted", "batch with_tail without_tail distinct progress") {
        "batch" => describe(items.batch(size)?),
        "with_tail" => describe(items.window(size, slide())?.with_tail()),
        "without_tail" => describe(items.window(size, slide())?.without_tail()),
        "distinct" => describe(items.distinct_by(size, |item| key_of(w, *item))?),
        _ => describe(items.progress(3, |progress| w.fields("progress", &progress))?),
    })
}

fn timed(w: &World) -> Result<Output<'_>, Error> {
    let items = source(w, 0).timed(w);
    let period = ms(w.number("period", "100 400"));
    let weigh = |item: &u64| *item as usize % 7;

    let operators =
        "within by_time weight tumbling sliding debounce throttle latest sample timeout";
    Ok(match w.choose("timed", operators) {
        "within" => describe(items.batch_within(3, period)?),
        "by_time" => describe(items.batch_by_time(period)?),
        "weight" => describe(items.batch_within(4, period)?.max_weight(5, weigh)?),
        "tumbling" => describe(items.tumbling(period)?),
        "sliding" => describe(items.sliding(period, ms(70))?),
        "debounce" => describe(items.debounce(period)?),
        "throttle" => describe(items.throttle(period)?),
        "latest" => describe(items.throttle_latest(period)?),
        "sample" => describe(items.sample(period)?),
        _ => describe(items.timeout_each(period)?.map(Result::ok)),
    })
}

fn mapped(w: &World) -> Result<Output<'_>, Error> {
    let limit = w.number("limit", "1 2 4");
    let calls = source(w, 0).map_async(limit, |item| call(w, item).boxed())?;
    let key = |item: &u64| key_of(w, *item);

    let orders = "in_order lookahead unordered by_key by_key_in_order by_key_with_lookahead";
    Ok(match w.choose("order", orders) {
        "in_order" => describe(calls),
        "lookahead" => describe(calls.lookahead(6)?),
        "unordered" => describe(calls.unordered()),
        "by_key" if w.flag("keyed_lookahead") => describe(calls.lookahead(12)?.by_key(key)),
        "by_key" => describe(calls.by_key(key)),
        "by_key_in_order" => describe(calls.by_key_in_order(key)),
        _ => describe(calls.lookahead(6)?.by_key_in_order(key)),
    })
}

fn retried(w: &World) -> Result<Output<'_>, Error> {
    let connect = |offset| source(w, offset).then(|item| call(w, item)).boxed();
    let mut items = retry_stream(w, Backoff::exponential(ms(50)), connect)?
        .max_attempts(w.number("attempts", "2 5"))?
        .retry_if(Fault::is_retryable);
    if let Some(time) = w.time("healthy_after", "none 500") {
        items = items.healthy_after(time)?;
    }

    let items = AssertUnwindSafe(items).catch_unwind();
    Ok(describe(items.map(|caught| caught.map_err(|_| "panicked"))))
}

async fn for_each(w: &World) -> Result<(), Error> {
    let limit = w.number("limit", "1 2 4");
    let calls = source(w, 0).map_async(limit, |item| call(w, item).boxed())?;
    calls.for_each(async |result| handle(w, 0, format!("{result:?}")).await).await;
    Ok(())
}

async fn group_by(w: &World) -> Result<(), Error> {
    let groups = source(w, 0).group_by(|item| key_of(w, *item), w.number("capacity", "16 1 2"))?;
    groups.for_each_concurrent(None, |group| consume(w, *group.key(), describe(group))).await;
    Ok(())
}

async fn broadcast(w: &World) -> Result<(), Error> {
    let overflow = match w.choose("overflow", "block drop_oldest drop_newest latest") {
        "block" => Overflow::Block(2),
        "drop_oldest" => Overflow::DropOldest(2),
        "drop_newest" => Overflow::DropNewest(2),
        _ => Overflow::Latest,
    };
    let copies = (0..).zip(source(w, 0).broadcast(2, overflow)?);
    join_all(copies.map(|(reader, copy)| consume(w, reader, describe(copy)))).await;
    Ok(())
}

fn key_of(w: &World, item: u64) -> u64 {
    w.pick(("key", item)) % 4
}

async fn call(w: &World, item: u64) -> Result<u64, Fault> {
    w.give_up_after(ms(5_000), w.call("service", item)).await.ok_or(Fault::Outage)?
}

/// Only reader 0 may leave early, so that the others show what happens after that.
async fn consume(w: &World, reader: u64, output: Output<'_>) {
    let limit = if reader == 0 && w.flag("leaves") { 3 } else { usize::MAX };
    let mut output = output.take(limit);
    while let Some(item) = output.next().await {
        handle(w, reader, item).await;
    }
    w.log("done", reader);
}

async fn handle(w: &World, reader: u64, item: String) {
    w.log("item", format_args!("{reader} {item}"));
    w.succeed("item");
    if let Some(mean) = w.time("consumer_ms", "none none 50 500") {
        w.sleep(w.about(mean, (reader, w.now()))).await;
    }
}
