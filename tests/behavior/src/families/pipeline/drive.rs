//! The ways to run a pipeline, and to stop it.

use std::time::Duration;

use futures_util::future::{join, join_all};
use futures_util::stream::BoxStream;
use mtaio::pipeline::{Arity, BoxOpened, Maybe, RunReport};
use mtaio::{CancellationToken, RuntimeExt, Task};

use super::sources::{Broker, items, stream};
use super::{SHAPES, Stages};
use crate::world::{Error, World, ms};

/// Runs the stages over a stream or a broker, once or twice.
pub(super) async fn source<A: Arity + 'static>(w: &World, stages: Stages<A>) {
    let stages = log_close_errors(w, stages);
    let broker = Broker::new(w);
    let mut borrowed = None;

    for round in 0..w.number("runs", "1 1 2") {
        let stop = Stop::new(w, round);
        if w.flag("serve") {
            serve(w, &stages, &broker, &stop).await;
        } else {
            run(w, &stages, &mut borrowed, &stop).await;
        }
    }
}

async fn serve<A: Arity + 'static>(w: &World, stages: &Stages<A>, broker: &Broker, stop: &Stop) {
    let mut serve = stages.serve(w, broker);
    if let Some(token) = &stop.token {
        serve = serve.until(token);
    }
    if let Some(time) = stop.drain {
        serve = serve.drain_within(time);
    }
    w.fields("served", &w.give_up_after(stop.drop_after, serve.into_future()).await);
}

async fn run<A: Arity + 'static>(
    w: &World,
    stages: &Stages<A>,
    borrowed: &mut Option<BoxStream<'static, u64>>,
    stop: &Stop,
) {
    let mut run = if w.flag("borrowed") {
        stages.run(w, borrowed.get_or_insert_with(|| stream(w)))
    } else {
        stages.run(w, stream(w))
    };
    if let Some(token) = &stop.token {
        run = run.until(token);
    }
    if let Some(time) = stop.within {
        run = run.within(time);
    }
    if let Some(time) = stop.drain {
        run = run.drain_within(time);
    }
    if w.flag("stop_at_failure") {
        run = run.stop_at_failure();
    }
    if w.choose("abort_at_failure", "no no no yes") == "yes" {
        run = run.abort_at_failure();
    }
    if let Some(items) = w.optional("max_in_flight", "none none none none none none 2 12") {
        match run.max_in_flight(items) {
            Ok(limited) => run = limited,
            Err(error) => return w.log("invalid", error),
        }
    }

    let run = run.for_each(|item| consume(w, item));
    let report = w.give_up_after(stop.drop_after, run).await;
    w.fields("report", &report);
    w.fields("is_complete", &report.as_ref().map(RunReport::is_complete));
}

async fn consume(w: &World, item: u64) {
    w.log("output", item);
    match w.choose("stage", SHAPES) {
        // These have one output per batch, and their stages count the items.
        "batch" | "keyed_batch" | "two_batches" => w.succeed("output"),
        _ => w.deliver("output"),
    }
    if let Some(mean) = w.time("consumer_ms", "none none 300") {
        w.sleep(w.about(mean, ("consume", item))).await;
    }
}

/// Opens the stages once or twice, and calls `process` concurrently.
pub(super) async fn single_items(w: &World, stages: Stages<Maybe>) {
    let stages = log_close_errors(w, stages);

    for round in 0..w.number("runs", "1 1 2") {
        let opened = stages.open(w).await;
        w.outcome("open", round, &opened.as_ref().map(drop));
        let Ok(opened) = opened else { continue };

        let calls = join_all((0..items(w)).map(|item| process(w, &opened, item)));
        let shutdowns = (0..w.number("shutdowns", "0 0 1 2")).map(|id| shut_down(w, &opened, id));
        join(calls, join_all(shutdowns)).await;

        if !w.flag("forget_close") {
            w.outcome("closed", round, &opened.close().await);
        }
    }
}

async fn process(w: &World, opened: &BoxOpened<u64, u64, Error, Maybe>, item: u64) {
    w.sleep(w.about(ms(200), ("arrive", item))).await;
    if let Some(result) = w.give_up_after(patience(w), opened.process(item)).await {
        w.outcome("processed", item, &result);
        if let Ok(Some(_)) = result {
            w.deliver("output");
        }
    }
}

async fn shut_down(w: &World, opened: &BoxOpened<u64, u64, Error, Maybe>, id: u64) {
    w.sleep(w.about(ms(300), ("shutdown", id))).await;
    if let Some(result) = w.give_up_after(patience(w), opened.shutdown()).await {
        w.outcome("shutdown", id, &result);
    }
}

fn patience(w: &World) -> Duration {
    ms(w.number("patience", "60000 60000 300"))
}

fn log_close_errors<A: Arity + 'static>(w: &World, stages: Stages<A>) -> Stages<A> {
    let w = w.clone();
    stages.on_close_error(move |error| w.log("close_error", error))
}

/// How one run is stopped.
struct Stop {
    token: Option<CancellationToken>,
    within: Option<Duration>,
    drain: Option<Duration>,
    drop_after: Duration,
    _canceller: Option<Task<()>>,
}

impl Stop {
    fn new(w: &World, round: u64) -> Self {
        let how = w.choose("stop", "none none token token unused_token within drop");
        let after = || w.about(ms(w.number("stop_ms", "400 50 3000")), ("stop", round));
        let token = CancellationToken::new();

        Self {
            token: matches!(how, "token" | "unused_token").then(|| token.clone()),
            within: (how == "within").then(after),
            drain: w.time("drain", "none none 50 1000"),
            drop_after: if how == "drop" { after() } else { ms(120_000) },
            _canceller: (how == "token").then(|| w.spawn(cancel(w.clone(), token, after()))),
        }
    }
}

async fn cancel(w: World, token: CancellationToken, after: Duration) {
    w.sleep(after).await;
    w.log("cancel", "");
    token.cancel();
}
