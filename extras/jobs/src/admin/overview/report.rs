//! Merges the tallies of all queues into the JSON of the overview.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::Instant;
use serde_json::{Value, json};

use super::tally::{Failed, LONG_RUN, MAX_PATTERNS, RECENT, Running, Source, Tally, is_behind};
use crate::admin::filters::DELAY_REASONS;
use crate::admin::json::{self, delay_reason_name, seconds};
use crate::admin::reply::Failure;
use crate::queue::Shared;
use crate::store::Counts;

/// What is known about one queue.
pub(super) struct Snapshot<'a> {
    pub(super) queue: &'a Shared,
    pub(super) now: Instant,
    pub(super) counts: Result<Counts, Failure>,
    pub(super) counted_at: Instant,
    /// The lists that have jobs. One that has not been read yet has no tally.
    pub(super) lists: BTreeMap<Source, Option<Arc<Tally>>>,
    pub(super) bulk: Value,
}

/// The jobs of one queue that have one error.
struct Share<'a> {
    queue: &'a str,
    awaiting_retry: usize,
    dead: usize,
    first_death_ago: Option<Duration>,
    last_death_ago: Option<Duration>,
    oldest_age: Option<Duration>,
    example: &'a Failed,
}

/// An error's pattern, and its jobs.
type Row<'a> = (&'a str, Vec<Share<'a>>);

pub(super) fn to_json(snapshots: &[Snapshot<'_>]) -> Value {
    let mut by_pattern = BTreeMap::<_, Vec<_>>::new();
    for (pattern, share) in snapshots.iter().flat_map(Snapshot::shares) {
        by_pattern.entry(pattern).or_default().push(share);
    }
    let rows = by_urgency(by_pattern.into_iter().collect());
    let (listed, unlisted) = rows.split_at(rows.len().min(MAX_PATTERNS));

    let mut others = BTreeMap::<_, usize>::new();
    for share in unlisted.iter().flat_map(|(_, shares)| shares) {
        *others.entry(share.queue).or_default() += share.jobs();
    }
    let queues = snapshots.iter().map(|snapshot| {
        snapshot.to_json(others.get(snapshot.queue.info.name()).copied().unwrap_or(0))
    });
    let errors = listed.iter().map(|(pattern, shares)| {
        let queues: Value = shares.iter().map(Share::to_json).collect();
        json!({ "pattern": pattern, "queues": queues })
    });
    json!({ "queues": queues.collect::<Value>(), "errors": errors.collect::<Value>() })
}

/// Puts recent errors first, and among them the main error of each queue, so that a queue with many
/// errors hides no other. Only the magnitude of a count matters, so that rows seldom move.
fn by_urgency(mut rows: Vec<Row<'_>>) -> Vec<Row<'_>> {
    rows.sort_by_key(|(_, shares)| {
        let is_retried = shares.iter().any(|share| share.awaiting_retry > 0);
        let magnitude = shares.iter().map(Share::jobs).sum::<usize>().checked_ilog10();
        Reverse((shares.iter().any(Share::is_recent), is_retried, magnitude))
    });

    let mut shown = BTreeSet::new();
    let (mut first, rest): (Vec<_>, Vec<_>) = rows.into_iter().partition(|(_, shares)| {
        let before = shown.len();
        shown.extend(shares.iter().filter(|share| share.is_recent()).map(|share| share.queue));
        shown.len() > before
    });
    first.extend(rest);
    first
}

impl Snapshot<'_> {
    fn shares(&self) -> BTreeMap<&str, Share<'_>> {
        let mut shares = BTreeMap::new();
        for (list, tally) in &self.lists {
            let Some(tally) = tally else { continue };
            let until_now = |time: Option<Duration>| Some(time?.saturating_add(self.age(tally)));
            for (pattern, failed) in &tally.errors {
                let share = shares.entry(pattern.as_str()).or_insert_with(|| Share {
                    queue: self.queue.info.name(),
                    awaiting_retry: 0,
                    dead: 0,
                    first_death_ago: None,
                    last_death_ago: None,
                    oldest_age: None,
                    example: failed,
                });
                share.oldest_age = share.oldest_age.max(until_now(failed.oldest_age));
                if *list == Source::Dead {
                    share.dead = failed.count;
                    share.first_death_ago = until_now(failed.first_dead_for);
                    share.last_death_ago = until_now(failed.dead_for);
                } else {
                    share.awaiting_retry = failed.count;
                }
            }
        }
        shares
    }

    fn age(&self, tally: &Tally) -> Duration {
        self.now.saturating_duration_since(tally.read_at)
    }

    /// `unlisted` is the number of its jobs whose errors didn't fit into the report.
    fn to_json(&self, unlisted: usize) -> Value {
        let failure = self.lists.values().flatten().find_map(|tally| tally.failure.as_ref());
        let counts = self.counts.as_ref().ok();
        let counts_ago = counts.map(|_| self.now.saturating_duration_since(self.counted_at));
        let error_lists =
            || [Source::Delayed, Source::Dead].into_iter().filter_map(|list| self.lists.get(&list));
        let tallies = || error_lists().flatten();

        let mut value = json::queue(self.queue, self.counts.clone());
        value["counts_ago"] = json!(seconds(counts_ago));
        value["behind"] = counts.is_some_and(is_behind).into();
        value["longest_running"] = json!(self.longest_running());
        value["failing"] = self.shares().values().any(Share::is_recent).into();
        value["delay_reasons"] = json!(self.delay_reasons());
        let delayed = self.lists.get(&Source::Delayed).and_then(Option::as_ref);
        value["outages"] = json!(delayed.map(|tally| tally.outages.to_json()));
        value["bulk"] = self.bulk.clone();
        value["scan"] = json!({
            "ago": seconds(tallies().map(|tally| self.age(tally)).max()),
            "pending": error_lists().any(Option::is_none),
            "truncated": tallies().any(|tally| !tally.is_complete),
            "others": unlisted + tallies().map(|tally| tally.others).sum::<usize>(),
            "error": self.counts.as_ref().err().or(failure).map(|failure| &failure.message),
        });
        value
    }

    fn longest_running(&self) -> Option<Value> {
        let longest = |list| self.lists.get(&list)?.as_ref()?.longest_running.as_ref();
        let long_run = || longest(Source::RunningOnTime).filter(|it| it.running_for >= LONG_RUN);
        let Running { id, running_for } = longest(Source::RunningBehind).or_else(long_run)?;
        Some(json!({ "id": id, "running_for": running_for.as_secs_f64() }))
    }

    fn delay_reasons(&self) -> Option<BTreeMap<&str, usize>> {
        let names = DELAY_REASONS.map(delay_reason_name).into_iter().chain(["unknown"]);
        let mut reasons: BTreeMap<_, _> = names.map(|name| (name, 0)).collect();
        if self.counts.as_ref().ok()?.delayed > 0 {
            reasons.extend(&self.lists.get(&Source::Delayed)?.as_ref()?.delay_reasons);
        }
        Some(reasons)
    }
}

impl Share<'_> {
    const fn jobs(&self) -> usize {
        self.awaiting_retry + self.dead
    }

    fn is_recent(&self) -> bool {
        self.awaiting_retry > 0 || self.last_death_ago.is_some_and(|time| time < RECENT)
    }

    fn to_json(&self) -> Value {
        json!({
            "name": self.queue,
            "awaiting_retry": self.awaiting_retry,
            "dead": self.dead,
            "first_death_ago": seconds(self.first_death_ago),
            "last_death_ago": seconds(self.last_death_ago),
            "oldest_age": seconds(self.oldest_age),
            "recent": self.is_recent(),
            "example_id": self.example.example_id,
            "example": self.example.example,
        })
    }
}
