//! The `GET` routes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join};
use mtaio_runtime::{Instant, Runtime};
use serde_json::{Value, json};

use super::filters::UNFINISHED;
use super::json::{self, state_name};
use super::reply::{Failure, within};
use super::route::{JobList, Query, invalid_position};
use super::schedules;
use crate::queue::Shared;
use crate::queue::list::MAX_LIMIT;
use crate::select::{Criteria, Scan};
use crate::store::{Counts, Filter, GroupQuery, StoreError};
use crate::{Group, JobPage, JobState, JobStatus, List, Selection};

/// How long a route for all queues waits for a store before it reports the others without it.
const EACH_QUEUE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a count reads jobs before it settles for a lower bound.
const MAX_COUNT_TIME: Duration = Duration::from_secs(5);

/// A queue's counts, or why its store didn't return them.
#[derive(Clone)]
pub(super) struct Reading {
    pub(super) counts: Result<Counts, Failure>,
    pub(super) read_at: Instant,
}

pub(super) async fn all_queues(queues: &[Arc<Shared>]) -> Value {
    let summaries = queues
        .iter()
        .map(|queue| async move { json::queue(queue, recent_counts(queue).await.counts) });
    join_all(summaries).await.into()
}

pub(super) async fn recent_counts(queue: &Shared) -> Reading {
    match within(queue, EACH_QUEUE_TIMEOUT, async { Ok(queue.recent_counts().await?) }).await {
        Ok((counts, read_at)) => Reading { counts: Ok(counts), read_at },
        Err(failure) => Reading { counts: Err(failure), read_at: queue.info.rt.now() },
    }
}

/// Looks for a job in all queues. An id is only unique within one.
pub(super) async fn find(queues: &[Arc<Shared>], id: &str) -> Value {
    let lookups = queues
        .iter()
        .map(|queue| within(queue, EACH_QUEUE_TIMEOUT, async { Ok(queue.status(id).await?) }));

    let mut jobs = Vec::new();
    let mut unsearched = Vec::new();
    for (queue, found) in queues.iter().zip(join_all(lookups).await) {
        let name = queue.info.name();
        match found {
            Ok(job) if job.state == JobState::Unknown => {}
            Ok(job) => {
                let mut summary = json::job_summary(&job);
                summary["queue"] = name.into();
                jobs.push(summary);
            }
            Err(failure) => unsearched.push(json!({ "queue": name, "error": failure.message })),
        }
    }
    json!({ "jobs": jobs, "unsearched": unsearched })
}

pub(super) async fn run(
    queue: &Arc<Shared>,
    query: Query,
    shows_payloads: bool,
) -> Result<Value, Failure> {
    match query {
        Query::Queue => one_queue(queue).await,
        Query::Jobs(list) => {
            let JobPage { jobs, next } = jobs(queue, list).await?;
            let jobs: Value = jobs.iter().map(json::job_summary).collect();
            Ok(json!({ "jobs": jobs, "next": next }))
        }
        Query::Job(id) => {
            let job = known_job(queue, &id).await?;
            Ok(json::job(&job, queue.info.rt.wall_clock(), shows_payloads))
        }
        Query::Groups { limit } => groups(queue, limit).await,
        Query::Group(name) => Ok(json::group(&Group::new(queue, name).counts().await?)),
        Query::Count(filters) => count(queue, &filters.on(queue)).await,
        Query::Errors(filters) => Ok(json::errors(&filters.on(queue).errors().await?)),
        Query::Schedules => Ok(json!({ "schedules": schedules::list(queue).await? })),
    }
}

pub(super) async fn known_job(queue: &Shared, id: &str) -> Result<JobStatus, Failure> {
    let job = queue.status(id).await?;
    if job.state == JobState::Unknown { Err(Failure::not_found("job", id)) } else { Ok(job) }
}

async fn one_queue(queue: &Arc<Shared>) -> Result<Value, Failure> {
    let counts = queue.counts().await?;
    let mut running = Vec::new();
    if counts.running > 0 {
        running = List::new(queue, Filter::State(JobState::Running)).limit(MAX_LIMIT).await?.jobs;
    }
    // Of several that started together, the first in the list is shown.
    let longest = running.iter().rev().max_by_key(|job| job.running_for);
    let mut value = json::queue(queue, Ok(counts));
    value["longest_running"] = json!(longest.map(json::job_summary));
    Ok(value)
}

async fn count(queue: &Shared, selection: &Selection) -> Result<Value, Failure> {
    let rt = &queue.info.rt;
    let (mut scan, mut count) = (Scan::new(selection)?, 0);
    let stop_at = rt.now().saturating_add(MAX_COUNT_TIME);
    while rt.now() < stop_at {
        let Some(jobs) = scan.next_page().await? else { break };
        count += jobs.len();
    }
    Ok(json!({ "count": count, "truncated": !scan.is_over() }))
}

async fn groups(queue: &Shared, limit: usize) -> Result<Value, Failure> {
    let busiest = queue.groups(GroupQuery::Busiest(limit));
    let (busiest, mut blocked) =
        try_join(busiest, queue.groups(GroupQuery::Blocked(limit))).await?;
    blocked.sort_by(|a, b| (!a.is_paused, &a.name).cmp(&(!b.is_paused, &b.name)));
    let [busiest, blocked] =
        [busiest, blocked].map(|groups| groups.iter().map(json::group).collect::<Value>());
    Ok(json!({ "busiest": busiest, "blocked": blocked }))
}

async fn jobs(queue: &Arc<Shared>, list: JobList) -> Result<JobPage, Failure> {
    let JobList { state, group, criteria, after, limit } = list;
    let filter = match (group, state) {
        (Some(name), state) => Filter::Group { name, state },
        (None, Some(state)) => Filter::State(state),
        (None, None) => return unfinished_jobs(queue, &criteria, after.as_deref(), limit).await,
    };
    page(queue, filter, &criteria, after, limit).await
}

async fn page(
    queue: &Arc<Shared>,
    filter: Filter,
    criteria: &Criteria,
    after: Option<String>,
    limit: usize,
) -> Result<JobPage, Failure> {
    let list = || List::new(queue, filter.clone());
    match (list().matching(criteria.clone()).after(after.clone()).limit(limit).await, after) {
        // A store also refuses calls for other reasons, such as a wrong password. If so, it refuses the first page too.
        (Err(StoreError::Refused { .. }), Some(after)) => {
            list().limit(1).await?;
            Err(invalid_position(&after))
        }
        (page, _) => Ok(page?),
    }
}

/// Lists one state after another. A position is a state's name, `_`, and the store's position in that state, if any.
async fn unfinished_jobs(
    queue: &Arc<Shared>,
    criteria: &Criteria,
    after: Option<&str>,
    limit: usize,
) -> Result<JobPage, Failure> {
    let (first, mut position) = match after {
        Some(after) => parse_position(after).ok_or_else(|| invalid_position(after))?,
        None => (0, None),
    };
    let mut jobs = Vec::new();
    for &state in &UNFINISHED[first..] {
        let continues_at = |position: &str| Some(format!("{}_{position}", state_name(state)));
        if jobs.len() >= limit {
            return Ok(JobPage { jobs, next: continues_at("") });
        }
        let part = page(queue, Filter::State(state), criteria, position.take(), limit - jobs.len())
            .await?;
        jobs.extend(part.jobs);
        if let Some(next) = part.next {
            return Ok(JobPage { jobs, next: continues_at(&next) });
        }
    }
    Ok(JobPage { jobs, next: None })
}

/// Returns an index into [`UNFINISHED`], and the store's position.
fn parse_position(after: &str) -> Option<(usize, Option<String>)> {
    let (name, position) = after.split_once('_')?;
    let index = UNFINISHED.iter().position(|state| state_name(*state) == name)?;
    Some((index, (!position.is_empty()).then(|| position.to_owned())))
}
