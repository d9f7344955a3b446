//! The state and the errors of all queues, which all open pages share.
//!
//! Stores can't group jobs by error, so the service reads the dead and the delayed jobs and keeps a
//! tally of each list. It also reads the running jobs, to find one that hangs. Requests do that
//! reading, so it ends when the last page is closed.

mod cache;
mod outages;
mod report;
mod tally;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use mtaio_runtime::Runtime;
use serde_json::Value;

pub(super) use self::cache::Cache;
use self::report::Snapshot;
use self::tally::{Source, Tally};
use super::bulk::BulkActions;
use super::queries::{Reading, recent_counts};
use super::reply::Failure;
use crate::queue::Shared;
use crate::store::Counts;

/// How many lists a request reads concurrently. Each takes a connection that workers may need.
const MAX_CONCURRENT: usize = 2;

/// After this time, a request leaves the remaining lists to the next one.
const START_READS_FOR: Duration = Duration::from_secs(1);

pub(super) async fn report(queues: &[Arc<Shared>], cache: &Cache, bulk: &BulkActions) -> Value {
    let readings = join_all(queues.iter().map(|queue| counts(queue, cache, queues.len()))).await;
    refresh_tallies(queues, &readings, cache).await;

    let snapshots =
        queues.iter().zip(readings).map(|(queue, Reading { counts, read_at })| Snapshot {
            queue,
            now: queue.info.rt.now(),
            lists: lists(&counts).map(|(list, _)| (list, cache.tally(queue, list))).collect(),
            counts,
            counted_at: read_at,
            bulk: bulk.status(queue)["bulk"].take(),
        });
    report::to_json(&snapshots.collect::<Vec<_>>())
}

async fn counts(queue: &Shared, cache: &Cache, queues: usize) -> Reading {
    let version = cache.version(queue);
    if let Some(reading) = cache.counts_or_claim(queue, queues) {
        return reading;
    }

    let reading = recent_counts(queue).await;
    cache.store_counts(queue, version, reading.clone());
    reading
}

/// Returns the lists of a queue that have jobs, with their lengths.
fn lists(counts: &Result<Counts, Failure>) -> impl Iterator<Item = (Source, u64)> {
    let lengths = counts.iter().flat_map(|counts| Source::ALL.map(|list| (list, list.len(counts))));
    lengths.filter(|(_, len)| *len > 0)
}

async fn refresh_tallies(queues: &[Arc<Shared>], readings: &[Reading], cache: &Cache) {
    let mut all = Vec::new();
    for (index, (queue, Reading { counts, .. })) in queues.iter().zip(readings).enumerate() {
        let stop_at = queue.info.rt.now().saturating_add(START_READS_FOR);
        all.extend(lists(counts).map(|(list, len)| (index, list, len, stop_at)));
    }
    // No list starves, and on the first request, short lists don't wait for long ones. Routine
    // reads come last, and take no share of the others' rate, so that they delay no error.
    all.sort_by_cached_key(|&(index, list, len, _)| {
        (list.is_routine(), cache.tally(&queues[index], list).map(|tally| tally.read_at), len)
    });

    let lists = all.iter().filter(|(_, list, ..)| !list.is_routine()).count();
    stream::iter(all)
        .for_each_concurrent(MAX_CONCURRENT, |(index, list, len, stop_at)| async move {
            let queue = &queues[index];
            let version = cache.version(queue);
            if queue.info.rt.now() < stop_at && cache.claim_tally(queue, list, len, lists) {
                cache.store_tally(queue, list, version, Tally::read(queue, list, len).await);
            }
        })
        .await;
}
