//! Operator commands.

use std::time::Duration;

use mtaio_jobs::store::{Command, Condition, DelayReason, QueueInfo, StoreError};

use super::reply::{REASONS, STATES};
use super::script::{ANY, Call, MAX_BATCH, flag};
use super::store::RedisJobs;

/// The group argument of a command that applies to the whole queue.
const NO_GROUP: &str = "";
/// Stands for a state that the script has no name for. No job matches it.
const UNKNOWN_STATE: &str = "";

impl RedisJobs {
    pub(super) async fn execute(
        &self,
        info: &QueueInfo,
        command: Command,
    ) -> Result<usize, StoreError> {
        let compensates = flag(info.compensates());
        let (method, group, delay) = match &command {
            Command::Cancel(ids) => {
                return self.change_jobs(info, "cancel", &[compensates], ids).await;
            }
            Command::CancelIf(ids, condition) => {
                let [state, reason] = encode_condition(*condition)?;
                return self
                    .change_jobs(info, "cancel_if", &[state, reason, compensates], ids)
                    .await;
            }
            Command::RemoveIf(ids, condition) => {
                return self
                    .change_jobs(info, "remove_if", &encode_condition(*condition)?, ids)
                    .await;
            }
            Command::RunNow(ids, reason) => {
                let reason = reason.map_or(Ok(ANY), reason_name)?;
                return self.change_jobs(info, "run_now", &[reason], ids).await;
            }
            Command::Restart(ids) => return self.change_jobs(info, "restart", &[], ids).await,
            Command::Displace(ids) => return self.change_jobs(info, "displace", &[], ids).await,
            Command::RemoveDead(ids) => {
                return self.change_jobs(info, "remove_dead", &[], ids).await;
            }
            Command::Pause => ("pause", NO_GROUP, Duration::ZERO),
            Command::Resume => ("resume", NO_GROUP, Duration::ZERO),
            Command::PauseGroup(group) => ("pause_group", &**group, Duration::ZERO),
            Command::DelayGroup(group, delay) => ("delay_group", &**group, *delay),
            Command::ResumeGroup(group) => ("resume_group", &**group, Duration::ZERO),
            other => return Err(StoreError::refused(format!("unsupported command {other:?}"))),
        };
        let mut call = Call::new(method, info);
        call.bytes(group).duration(delay);
        self.call(info, &call).await?.count()
    }

    /// Calls a method that takes ids after its `arguments`, and returns how many jobs it has changed.
    pub(super) async fn change_jobs(
        &self,
        info: &QueueInfo,
        method: &str,
        arguments: &[&str],
        ids: &[String],
    ) -> Result<usize, StoreError> {
        let mut changed = 0;
        for ids in ids.chunks(MAX_BATCH) {
            let mut call = Call::new(method, info);
            for argument in arguments {
                call.bytes(argument);
            }
            call.all(ids);
            changed += self.call(info, &call).await?.count()?;
        }
        Ok(changed)
    }
}

fn encode_condition(condition: Condition) -> Result<[&'static str; 2], StoreError> {
    let state = STATES.iter().find(|(_, known)| *known == condition.state);
    let reason = condition.delay_reason.map_or(Ok(ANY), reason_name)?;
    Ok([state.map_or(UNKNOWN_STATE, |(name, _)| name), reason])
}

fn reason_name(reason: DelayReason) -> Result<&'static str, StoreError> {
    let name = REASONS.iter().find(|(_, known)| *known == reason).map(|(name, _)| *name);
    name.ok_or_else(|| StoreError::refused(format!("unsupported delay reason {reason:?}")))
}
