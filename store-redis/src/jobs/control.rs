//! Operator commands.

use std::time::Duration;

use mtaio_jobs::store::{Command, QueueInfo, StoreError};

use super::script::{Call, MAX_BATCH};
use super::store::RedisJobs;

impl RedisJobs {
    pub(super) async fn execute(
        &self,
        info: &QueueInfo,
        command: Command,
    ) -> Result<usize, StoreError> {
        let (method, group, delay) = match &command {
            Command::Cancel(ids) => return self.change_jobs(info, "cancel", ids).await,
            Command::Restart(ids) => return self.change_jobs(info, "restart", ids).await,
            Command::Pause => ("pause", "", Duration::ZERO),
            Command::Resume => ("resume", "", Duration::ZERO),
            Command::PauseGroup(group) => ("pause_group", &**group, Duration::ZERO),
            Command::DelayGroup(group, delay) => ("delay_group", &**group, *delay),
            Command::ResumeGroup(group) => ("resume_group", &**group, Duration::ZERO),
            other => return Err(StoreError::refused(format!("unsupported command {other:?}"))),
        };
        let mut call = Call::new(method, info);
        call.bytes(group).duration(delay);
        self.call(info, &call).await?.count()
    }

    /// Calls a method that takes ids, and returns how many jobs it has changed.
    pub(super) async fn change_jobs(
        &self,
        info: &QueueInfo,
        method: &str,
        ids: &[String],
    ) -> Result<usize, StoreError> {
        let mut changed = 0;
        for ids in ids.chunks(MAX_BATCH) {
            let mut call = Call::new(method, info);
            call.all(ids);
            changed += self.call(info, &call).await?.count()?;
        }
        Ok(changed)
    }
}
