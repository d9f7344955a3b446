//! Random puts, writes, flushes and a shutdown, against a model that predicts the time and the
//! items of every call, and the time and the result of everything else.
//!
//! Times are random nanoseconds, so that no two events coincide. Some items are invalid, and some
//! calls are refused although their items are valid, as in an outage that looks like invalid items.

mod plan;
mod prediction;

use std::sync::Arc;

use futures::future::join_all;
use mtaio::batch::{BatchWriter, FlushError};
use mtaio::queue::PutError;
use mtaio::time::Backoff;
use mtaio::{Retryable, Runtime};
use mtaio_sim::{Explore, Faults, Sim};
use mtaio_test::{first_seeds, scaled};

use self::plan::Plan;
use self::prediction::{Missing, Model, Outcome};
use super::{Reply, Sink};

fn missing(result: Result<(), FlushError>) -> Missing {
    result.err().map(|error| (error.pending, error.discarded))
}

fn build(rt: &Sim, plan: &Arc<Plan>) -> (BatchWriter<u32>, Sink) {
    let weights = Arc::clone(plan);
    let builder = BatchWriter::builder(rt, plan.max_size)
        .max_weight(plan.max_weight, move |item| weights.weight([item]))
        .max_pending(plan.max_pending)
        .max_pending_weight(plan.max_pending_weight)
        .max_delay(plan.max_delay)
        .timeout(plan.timeout)
        .backoff(Backoff::exponential(plan.first_backoff).with_max(8 * plan.first_backoff))
        .max_retry_time(plan.max_retry_time);

    let plan = Arc::clone(plan);
    Sink::serve(rt, builder, move |call, items| plan.reply(call, items))
}

async fn offer(writer: &BatchWriter<u32>, plan: &Plan, item: u32) -> Outcome {
    let Some(limit) = plan.item(item).limit else {
        return match writer.try_put(item) {
            Ok(()) => Outcome::Accepted,
            Err(PutError::Full(_)) => Outcome::Full,
            Err(_) => Outcome::Closed,
        };
    };

    match writer.write(item, limit).await {
        Ok(()) => Outcome::Stored,
        Err(error) if error.is_invalid() => Outcome::Invalid,
        Err(error) if error.is_retryable() => Outcome::TimedOut { was_sent: error.was_sent() },
        Err(error) => Outcome::Stopped { was_sent: error.was_sent() },
    }
}

/// Checks what the docs promise, without the model.
fn check_promises(plan: &Plan, sink: &Sink, outcomes: impl Iterator<Item = Outcome>) {
    let stored = sink.stored.all();
    let batches = sink.batches();
    assert!(stored.is_sorted_by(|a, b| a < b), "items should be stored once, in order");
    assert!(batches.iter().all(|batch| batch.is_sorted()) && batches.is_sorted_by_key(|it| it[0]));

    for (item, outcome) in (0..).zip(outcomes) {
        let is_in = |batch: &Vec<u32>| batch.contains(&item);
        match outcome {
            Outcome::Accepted => {
                let is_discarded = sink.discards.all().iter().any(|(items, _)| is_in(items));
                assert_ne!(is_in(&stored), is_discarded, "item {item} should end once");
            }
            Outcome::Stored => assert!(is_in(&stored), "item {item} should be stored"),
            Outcome::Invalid => {
                let last = batches.iter().rposition(is_in).unwrap();
                assert_eq!(batches[last], [item], "an invalid item should be refused alone");
                assert_eq!(plan.reply(last, &[item]).1, Reply::Invalid);
            }
            Outcome::TimedOut { was_sent } | Outcome::Stopped { was_sent } => {
                assert_eq!(batches.iter().any(is_in), was_sent, "item {item}");
            }
            Outcome::Full | Outcome::Closed => assert!(!batches.iter().any(is_in), "item {item}"),
        }
    }
}

async fn follows_the_model(rt: Sim) {
    let plan = Arc::new(Plan::random(&rt));
    let begun = rt.now();
    let (writer, sink) = build(&rt, &plan);

    let outcomes = join_all(plan.items.iter().zip(0..).map(async |(planned, item)| {
        rt.sleep_until(begun + planned.at).await;
        let outcome = offer(&writer, &plan, item).await;
        Some((rt.now() - begun, outcome))
    }));
    let flushes = join_all(plan.flushes.iter().map(async |flush| {
        rt.sleep_until(begun + flush.at).await;
        let result = writer.flush(flush.limit).await;
        Some((rt.now() - begun, missing(result)))
    }));
    let shutdown = async {
        rt.sleep_until(begun + plan.closed).await;
        let result = writer.shutdown(plan.deadline - plan.closed).await;
        Some((rt.now() - begun, missing(result)))
    };
    let (outcomes, flushes, shutdown) = futures::join!(outcomes, flushes, shutdown);
    check_promises(&plan, &sink, outcomes.iter().flatten().map(|(_, outcome)| *outcome));

    let model = Model::run(&plan);
    let discards = Vec::from_iter(sink.discards.all().into_iter().map(|(items, _)| items));
    assert_eq!(sink.calls.all(), model.calls, "{plan:?}");
    assert_eq!(discards, model.discards, "{plan:?}");
    assert_eq!(outcomes, model.outcomes, "{plan:?}");
    assert_eq!(flushes, model.flushes, "{plan:?}");
    assert_eq!(shutdown, model.shutdown, "{plan:?}");

    let stats = writer.stats();
    let written = sink.stored.all().len() as u64;
    let discarded = discards.concat().len() as u64;
    let rejected = plan.items.len() as u64 - written - discarded;
    assert_eq!((stats.pending, stats.written), (0, written));
    assert_eq!((stats.discarded, stats.rejected), (discarded, rejected));
    assert_eq!((stats.calls, stats.failed), (model.calls.len() as u64, model.failed));
}

#[test]
fn every_call_put_write_flush_and_shutdown_follows_the_model() {
    let explore =
        Explore::new().seeds(first_seeds(scaled(2_500))).faults(Faults::new().spurious_polls(0.05));
    Sim::explore(explore, follows_the_model);
}
