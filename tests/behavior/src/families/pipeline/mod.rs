//! A few stages, a source, a way to run them, and a way to stop.
//!
//! Each combination of stages is a type of its own, and adds to the build time.

pub(super) mod drain;
mod drive;
mod sources;
mod stages;

use futures_util::future::join_all;
use mtaio::pipeline::{Batch, BoxPipeline, Letter, Many, Maybe, Parallel, pipeline};
use mtaio::policy::Retry;

use self::stages::{Bulk, Pairs, Step};
use crate::service::Fault;
use crate::world::{Error, World, ms};

const SHAPES: &str = "then ordered unordered by_key batch_each batch_each \
    batch keyed_batch two_batches transform flat_map flat_map_transform";

type Stages<A> = BoxPipeline<u64, u64, Error, A>;

pub(crate) async fn run(w: World) -> Result<(), Error> {
    match w.choose("stage", SHAPES) {
        shape @ ("then" | "ordered" | "unordered" | "by_key" | "batch_each") => {
            let stages = one_to_one(&w, shape)?;
            match w.choose("process", "no no no no yes") {
                "yes" => drive::single_items(&w, stages).await,
                _ => drive::source(&w, stages).await,
            }
        }
        shape => drive::source(&w, many_to_many(&w, shape)?).await,
    }
    Ok(())
}

/// The shapes in which an item has at most one output, as `process` requires.
fn one_to_one(w: &World, shape: &str) -> Result<Stages<Maybe>, Error> {
    let begin = pipeline::<Error>();
    let first = Step::new(w, "first");
    let second = Step::new(w, "second");
    let filters = w.flag("filter");
    let keep = move |item: &u64| !filters || item % 3 != 1;
    let sink = w.clone();
    let set_aside =
        async move |letter: Letter<u64, Fault>| sink.call("letter", letter.item).await.map(drop);

    macro_rules! handle_errors {
        ($stage:expr) => {
            match w.choose("errors", "fail fail skip dead_letter retry") {
                "fail" => $stage.filter(keep).then(second).build()?.boxed(),
                "skip" => $stage.skip().buffer(2).then(second).build()?.boxed(),
                "dead_letter" => $stage.try_dead_letter(set_aside).build()?.boxed(),
                _ => $stage.retry(w, Retry::builder().build()?).filter(keep).build()?.boxed(),
            }
        };
    }

    Ok(match shape {
        "then" => handle_errors!(begin.then(first)),
        "ordered" => {
            let mut parallel = Parallel::ordered(limit(w));
            if let Some(items) = w.optional("lookahead", "none 5 8") {
                parallel = parallel.lookahead(items);
            }
            handle_errors!(begin.map_async(parallel, first))
        }
        "unordered" => {
            let parallel = Parallel::unordered(limit(w));
            begin.filter(keep).then(first).map_async(parallel, second).build()?.boxed()
        }
        "by_key" => {
            // Waiting items of different keys are dropped in hash order, which receipts would show.
            let key = if w.flag("serve") { one_busy_key } else { key };
            let mut parallel = Parallel::by_key(limit(w), key);
            if let Some(items) = w.optional("lookahead", "none 5 8") {
                parallel = parallel.lookahead(items);
            }
            begin.map_async(parallel, first).skip().build()?.boxed()
        }
        _ => {
            let service = w.clone();
            let each = async move |items: Vec<u64>| {
                service.log("batch", format_args!("{items:?}"));
                join_all(items.into_iter().map(|item| service.call("first", item))).await
            };
            handle_errors!(begin.batch_each(batch(w), each))
        }
    })
}

fn many_to_many(w: &World, shape: &str) -> Result<Stages<Many>, Error> {
    let begin = pipeline::<Error>();
    let first = Step::new(w, "first");
    let second = Step::new(w, "second");
    let unordered = || Parallel::unordered(limit(w));

    Ok(match shape {
        "batch" => {
            begin.map_async(unordered(), first).batch(batch(w), Bulk(second)).build()?.boxed()
        }
        "keyed_batch" => {
            let max_keys = w.number("max_keys", "3 2");
            let limits = if w.flag("short_within") { batch(w).within(ms(60)) } else { batch(w) };
            let key = if w.choose("keys", "even skewed") == "even" { key } else { skewed_key };
            begin.batch(limits, Bulk(first)).by_key(max_keys, key).skip().build()?.boxed()
        }
        "two_batches" => {
            let rows = begin.batch(batch(w), Bulk(first)).flat_map(split);
            rows.batch(batch(w), Bulk(second)).build()?.boxed()
        }
        "transform" => begin.transform(Pairs::new(first)).then(second).build()?.boxed(),
        "flat_map" => {
            begin.then(first).flat_map(split).map_async(unordered(), second).skip().build()?.boxed()
        }
        _ => {
            let rows = begin.flat_map(split).map_async(unordered(), first);
            rows.transform(Pairs::new(second)).build()?.boxed()
        }
    })
}

fn limit(w: &World) -> usize {
    w.number("parallel", "4 1 2")
}

fn batch(w: &World) -> Batch {
    let mut batch = Batch::size(w.number("batch", "3 1 10"));
    if let Some(time) = w.time("batch_within", "none none 150 5000") {
        batch = batch.within(time);
    }
    if let Some(calls) = w.optional("batch_concurrency", "none none 1 2") {
        batch = batch.concurrency(calls);
    }
    batch
}

fn key(item: &u64) -> u64 {
    item % 3
}

/// One key fills its batches, while the other keys' batches become overdue.
fn skewed_key(item: &u64) -> u64 {
    if item % 4 == 1 { key(item) } else { 0 }
}

fn one_busy_key(item: &u64) -> u64 {
    if item % 2 == 1 { *item } else { 0 }
}

/// Turns an item into zero to three others.
fn split(item: u64) -> Vec<u64> {
    (0..(item + 2) % 4).map(|index| 100 * (index + 1) + item).collect()
}
