//! Groups jobs by their last error.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::scan::Scan;
use crate::queue::error_pattern::pattern_of;
use crate::store::{JobRecord, StoreError};

/// How many jobs a summary reads.
const MAX_SCANNED: usize = 20_000;

/// How many calls a summary makes. The pages of a group may be empty.
const MAX_PAGES: usize = 100;

/// How many patterns a summary has.
const MAX_PATTERNS: usize = 100;

/// The errors of some jobs. See [`Selection::errors`](super::Selection::errors).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErrorSummary {
    /// The 100 most frequent errors, starting with the most frequent.
    pub errors: Vec<ErrorCount>,
    /// How many jobs have a rarer error, or none.
    pub others: usize,
    /// Whether there were too many jobs to read them all, so that the counts are lower bounds.
    pub is_truncated: bool,
}

/// The jobs whose last errors differ only in ids and numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErrorCount {
    /// The first 500 bytes of the message, with `*` for each word that has a digit or an `@`, and for a string that a
    /// decoding error quotes. Status codes from 400 to 599 are kept in forms such as `HTTP 503` and
    /// `403 Forbidden`, but not in `got 503`. Pass it to
    /// [`error_pattern`](super::Selection::error_pattern), but don't store it: later releases may fold messages differently.
    pub pattern: String,
    /// How many jobs have it.
    pub count: usize,
    /// The id of the first of them.
    pub example_id: String,
    /// That job's error.
    pub example: String,
}

pub(super) async fn summarize(mut scan: Scan<'_>) -> Result<ErrorSummary, StoreError> {
    let (mut counts, mut total) = (BTreeMap::new(), 0);
    for _ in 0..MAX_PAGES {
        let Some(jobs) = scan.next_page().await? else { break };
        total += jobs.len();
        jobs.into_iter().for_each(|job| count(job, &mut counts));
        if scan.scanned >= MAX_SCANNED {
            break;
        }
    }
    let mut errors: Vec<ErrorCount> = counts.into_values().collect();
    errors.sort_by_key(|error| Reverse(error.count));
    errors.truncate(MAX_PATTERNS);
    let others = total - errors.iter().map(|error| error.count).sum::<usize>();
    Ok(ErrorSummary { errors, others, is_truncated: !scan.is_over() })
}

fn count(job: JobRecord, counts: &mut BTreeMap<String, ErrorCount>) {
    let Some(example) = job.last_error else { return };
    let pattern = pattern_of(&example);
    let entry = counts.entry(pattern.clone());
    entry.or_insert(ErrorCount { pattern, count: 0, example_id: job.id, example }).count += 1;
}
