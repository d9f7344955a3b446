//! Finds the groups that wait out an outage, among the jobs that await a retry.
//!
//! A list doesn't say whether a job's error has used an attempt. But a job that awaits a retry and
//! has used none at all was postponed by `wait_out_outages`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::store::JobRecord;

/// How many groups of a queue are reported.
const MAX_GROUPS: usize = 10;

#[derive(Default)]
pub(super) struct Outages {
    groups: BTreeMap<Option<String>, Waiting>,
    /// How many waiting groups were trimmed.
    unlisted: usize,
}

#[derive(Default)]
struct Waiting {
    jobs: usize,
    /// The id and the error of the postponed job that is due last, which tends to have failed last.
    example: Option<(String, String)>,
}

impl Outages {
    /// Counts a job that awaits a retry.
    pub(super) fn count(&mut self, job: &JobRecord) {
        let group = self.groups.entry(job.group.clone()).or_default();
        group.jobs += 1;
        if job.attempts == 0 {
            group.example = job.last_error.clone().map(|error| (job.id.clone(), error));
        }
    }

    /// Keeps the waiting groups that have the most jobs.
    pub(super) fn trim(&mut self) {
        let mut groups: Vec<_> = std::mem::take(&mut self.groups).into_iter().collect();
        groups.retain(|(_, group)| group.example.is_some());
        groups.sort_by_key(|(_, group)| Reverse(group.jobs));
        self.unlisted = groups.len().saturating_sub(MAX_GROUPS);
        self.groups = groups.into_iter().take(MAX_GROUPS).collect();
    }

    pub(super) fn to_json(&self) -> Value {
        let groups = self.groups.iter().filter_map(|(name, Waiting { jobs, example })| {
            let (id, error) = example.as_ref()?;
            Some(
                json!({ "name": name, "awaiting_retry": jobs, "example_id": id, "example": error }),
            )
        });
        json!({ "groups": groups.collect::<Value>(), "others": self.unlisted })
    }
}
