//! Parses and validates the path and the query of a request.

use http::Uri;

use super::filters::{Filters, UNFINISHED, parse_criteria, reject_filters};
use super::json::{bulk_action_name, state_name};
use super::parameters::{check_name, decode, parameters, parse_choice};
use super::plan::Plan;
use super::reply::Failure;
use crate::JobState;
use crate::queue::list::MAX_LIMIT;
use crate::select::{self, Criteria};

/// The longest position in a list: what a store may return, and a state before it.
const MAX_POSITION: usize = 2_010;
const DEFAULT_JOBS: usize = 100;
const DEFAULT_GROUPS: usize = 20;

const FINISHED: [JobState; 3] = [JobState::Succeeded, JobState::Cancelled, JobState::Ended];

const BULK_ACTIONS: [select::Action; 4] =
    [select::Action::Retry, select::Action::Cancel, select::Action::Remove, select::Action::RunNow];

pub(super) enum Route {
    Page,
    Queues,
    Overview,
    /// The jobs with this id, in any queue.
    Find(String),
    /// A query on the queue with this name.
    Query(String, Query),
    /// The latest bulk action on the queue with this name.
    BulkStatus(String),
    /// An action on the queue with this name.
    Action(String, Action),
    /// A bulk action on the queue with this name.
    Bulk(String, Box<Plan>),
}

pub(super) enum Query {
    Queue,
    Jobs(JobList),
    Job(String),
    Groups { limit: usize },
    Group(String),
    Count(Filters),
    Errors(Filters),
    Schedules,
}

pub(super) struct JobList {
    pub(super) state: Option<JobState>,
    pub(super) group: Option<String>,
    pub(super) criteria: Criteria,
    pub(super) after: Option<String>,
    pub(super) limit: usize,
}

pub(super) enum Action {
    Pause,
    Resume,
    PauseGroup(String),
    ResumeGroup(String),
    Job(String, JobAction),
    StopBulk,
    Trigger(String),
}

pub(super) enum JobAction {
    Retry,
    Restart,
    Cancel,
    Remove,
    RunNow,
}

impl Route {
    pub(super) fn parse(uri: &Uri) -> Result<Self, Failure> {
        let route = Self::recognize(uri)?;
        let remedy = match route {
            Self::Action(_, Action::Pause | Action::Resume) => {
                "this applies to the whole queue. For one group, use `groups/{group}/pause` or `resume`"
            }
            Self::Action(..) => "this applies to everything that its path names",
            Self::Overview | Self::Find(_) => "this covers all queues",
            _ => return Ok(route),
        };
        reject_filters(uri.query().unwrap_or_default(), remedy)?;
        Ok(route)
    }

    fn recognize(uri: &Uri) -> Result<Self, Failure> {
        let path = uri.path().trim_suffix('/');
        // The longest route has five segments, so a sixth one matches nothing.
        let segments: Vec<&str> = path.split('/').skip(1).take(6).collect();
        let (queue, rest) = match segments[..] {
            [] => return Ok(Self::Page),
            ["overview"] => return Ok(Self::Overview),
            ["jobs", id] => return Ok(Self::Find(name_in_path("id", id)?)),
            ["queues"] => return Ok(Self::Queues),
            ["queues", queue, ref rest @ ..] => (name_in_path("queue", queue)?, rest),
            _ => return Err(Failure::not_found("route", uri.path())),
        };
        let query = uri.query().unwrap_or_default();
        let group = |name| name_in_path("group", name);
        let job = |id, action| name_in_path("id", id).map(|id| Action::Job(id, action));
        Ok(match *rest {
            [] => Self::Query(queue, Query::Queue),
            ["pause"] => Self::Action(queue, Action::Pause),
            ["resume"] => Self::Action(queue, Action::Resume),
            ["jobs"] => Self::Query(queue, Query::Jobs(job_list(query)?)),
            ["jobs", id] => Self::Query(queue, Query::Job(name_in_path("id", id)?)),
            ["jobs", id, "retry"] => Self::Action(queue, job(id, JobAction::Retry)?),
            ["jobs", id, "restart"] => Self::Action(queue, job(id, JobAction::Restart)?),
            ["jobs", id, "cancel"] => Self::Action(queue, job(id, JobAction::Cancel)?),
            ["jobs", id, "remove"] => Self::Action(queue, job(id, JobAction::Remove)?),
            ["jobs", id, "run_now"] => Self::Action(queue, job(id, JobAction::RunNow)?),
            ["count"] => Self::Query(queue, Query::Count(Filters::parse(query)?)),
            ["errors"] => Self::Query(queue, Query::Errors(Filters::parse(query)?)),
            ["bulk"] => Self::BulkStatus(queue),
            ["bulk", "stop"] => Self::Action(queue, Action::StopBulk),
            ["bulk", "repair"] => Self::Bulk(queue, Box::new(Plan::parse_repair(query)?)),
            ["bulk", name] => Self::Bulk(queue, Box::new(bulk_action(name, uri)?)),
            ["schedules"] => Self::Query(queue, Query::Schedules),
            ["schedules", name, "trigger"] => {
                Self::Action(queue, Action::Trigger(name_in_path("schedule", name)?))
            }
            ["groups"] => {
                let [limit] = parameters(query, ["limit"])?;
                Self::Query(queue, Query::Groups { limit: parse_limit(limit, DEFAULT_GROUPS)? })
            }
            ["groups", name] => Self::Query(queue, Query::Group(group(name)?)),
            ["groups", name, "pause"] => Self::Action(queue, Action::PauseGroup(group(name)?)),
            ["groups", name, "resume"] => Self::Action(queue, Action::ResumeGroup(group(name)?)),
            _ => return Err(Failure::not_found("route", uri.path())),
        })
    }
}

fn bulk_action(name: &str, uri: &Uri) -> Result<Plan, Failure> {
    let action = BULK_ACTIONS.into_iter().find(|action| bulk_action_name(*action) == name);
    let action = action.ok_or_else(|| Failure::not_found("route", uri.path()))?;
    Plan::parse(action, uri.query().unwrap_or_default())
}

fn job_list(query: &str) -> Result<JobList, Failure> {
    let names = [
        "state",
        "group",
        "after",
        "limit",
        "key",
        "error",
        "search",
        "error_pattern",
        "delay_reason",
    ];
    let [state, group, after, limit, criteria @ ..] = parameters(query, names)?;
    let group = group.map(|name| check_name("group", name)).transpose()?;
    if let Some(after) = after.as_ref().filter(|after| after.len() > MAX_POSITION) {
        return Err(invalid_position(after));
    }
    // A job that has ended belongs to no group.
    let finished = if group.is_some() { &[][..] } else { &FINISHED[..] };
    let states = [&UNFINISHED[..], finished].concat();
    let state = state.map(|name| parse_choice("state", &name, &states, state_name)).transpose()?;
    let criteria = parse_criteria(state, criteria)?;
    Ok(JobList { state, group, criteria, after, limit: parse_limit(limit, DEFAULT_JOBS)? })
}

pub(super) fn invalid_position(after: &str) -> Failure {
    Failure::invalid("after", after, "the `next` of the previous page of this list")
}

fn parse_limit(text: Option<String>, default: usize) -> Result<usize, Failure> {
    let Some(text) = text else { return Ok(default) };
    let limit = text.parse().ok().filter(|limit| (1..=MAX_LIMIT).contains(limit));
    limit.ok_or_else(|| Failure::invalid("limit", &text, format_args!("1 to {MAX_LIMIT}")))
}

fn name_in_path(field: &str, segment: &str) -> Result<String, Failure> {
    // Clients resolve the segments `.` and `..` even if they are percent-encoded, so these names have another spelling.
    match segment {
        "=." | "=.." => Ok(segment[1..].to_owned()),
        _ => check_name(field, decode(field, segment)?),
    }
}
