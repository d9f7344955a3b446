//! The `POST` routes.

use std::sync::Arc;

use http::StatusCode;
use serde_json::{Value, json};

use super::audit::Audit;
use super::bulk::BulkActions;
use super::json::state_name;
use super::queries::known_job;
use super::reply::{Failure, quote};
use super::route::{Action, JobAction};
use super::schedules;
use crate::queue::Shared;
use crate::store::Command;
use crate::{Group, JobState};

/// Carries out an action, and logs it.
pub(super) async fn run(
    queue: &Arc<Shared>,
    action: Action,
    bulk: &BulkActions,
) -> Result<Value, Failure> {
    let (name, filter) = describe(&action);
    let mut audit = Audit::new(queue, name, filter);
    let reply =
        apply(queue, action, bulk).await.inspect_err(|failure| audit.fail(&failure.message))?;
    audit.outcome = "finished";
    audit.changed = usize::from(reply["changed"] == true);
    Ok(reply)
}

/// Returns the action's name, and what it applies to within its queue.
fn describe(action: &Action) -> (&'static str, String) {
    match action {
        Action::Pause => ("pause", String::new()),
        Action::Resume => ("resume", String::new()),
        Action::PauseGroup(name) => ("pause", format!("group={name:?}")),
        Action::ResumeGroup(name) => ("resume", format!("group={name:?}")),
        Action::Job(id, JobAction::Retry) => ("retry", format!("id={id:?}")),
        Action::Job(id, JobAction::Restart) => ("restart", format!("id={id:?}")),
        Action::Job(id, JobAction::Cancel) => ("cancel", format!("id={id:?}")),
        Action::Job(id, JobAction::Remove) => ("remove", format!("id={id:?}")),
        Action::Job(id, JobAction::RunNow) => ("run_now", format!("id={id:?}")),
        Action::StopBulk => ("stop", String::new()),
        Action::Trigger(name) => ("trigger", format!("schedule={name:?}")),
    }
}

async fn apply(queue: &Arc<Shared>, action: Action, bulk: &BulkActions) -> Result<Value, Failure> {
    let changed = match action {
        Action::Pause => queue.control(Command::Pause).await? > 0,
        Action::Resume => queue.control(Command::Resume).await? > 0,
        Action::PauseGroup(name) => Group::new(queue, name).pause().await?,
        Action::ResumeGroup(name) => Group::new(queue, name).resume().await?,
        Action::Job(id, JobAction::Retry) => requeued(queue, &id, queue.retry(&id).await?).await?,
        Action::Job(id, JobAction::Restart) => restart(queue, &id).await?,
        Action::Job(id, JobAction::RunNow) => run_now(queue, &id).await?,
        Action::Trigger(name) => {
            let id = schedules::trigger(queue, &name).await?;
            return Ok(json!({ "changed": id.is_some(), "id": id }));
        }
        Action::StopBulk => bulk.stop(queue),
        Action::Job(id, JobAction::Cancel) => cancel(queue, &id).await?,
        Action::Job(id, JobAction::Remove) => remove(queue, &id).await?,
    };
    Ok(json!({ "changed": changed }))
}

/// Explains why a job was not requeued.
async fn requeued(queue: &Shared, id: &str, was_dead: bool) -> Result<bool, Failure> {
    if was_dead {
        return Ok(true);
    }
    Err(wrong_state(id, known_job(queue, id).await?.state, "dead"))
}

async fn restart(queue: &Shared, id: &str) -> Result<bool, Failure> {
    if queue.restart(id).await? {
        return Ok(true);
    }
    let job = known_job(queue, id).await?;
    if job.state == JobState::Dead && job.is_cancelling {
        let reason = "was cancelled, and its steps are needed to undo it: retry it instead";
        return Err(Failure::new(StatusCode::CONFLICT, format!("job {} {reason}", quote(id))));
    }
    Err(wrong_state(id, job.state, "dead"))
}

/// Returns `false` if the job was already due.
async fn run_now(queue: &Shared, id: &str) -> Result<bool, Failure> {
    if queue.run_now(id).await? {
        return Ok(true);
    }
    match known_job(queue, id).await?.state {
        state if state.is_final() => Err(wrong_state(id, state, "delayed")),
        _ => Ok(false),
    }
}

/// Returns `false` if the job was already cancelled.
async fn cancel(queue: &Shared, id: &str) -> Result<bool, Failure> {
    if queue.cancel(vec![id.to_owned()]).await? > 0 {
        return Ok(true);
    }
    let job = known_job(queue, id).await?;
    if job.is_cancelling || job.state == JobState::Cancelled {
        return Ok(false);
    }
    Err(wrong_state(id, job.state, "waiting, running, delayed or dead"))
}

/// Returns `false` if the job was already removed or cancelled. A job that someone has retried in
/// the meantime is spared, since it may be halfway through its steps.
async fn remove(queue: &Shared, id: &str) -> Result<bool, Failure> {
    if queue.remove_dead(vec![id.to_owned()]).await? > 0 {
        return Ok(true);
    }
    match known_job(queue, id).await?.state {
        JobState::Cancelled => Ok(false),
        state => Err(wrong_state(id, state, "dead")),
    }
}

fn wrong_state(id: &str, state: JobState, expected: &str) -> Failure {
    let message =
        format!("job {} has the state {}, expected {expected}", quote(id), state_name(state));
    Failure::new(StatusCode::CONFLICT, message)
}
