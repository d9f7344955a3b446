//! Taking jobs, renewing their leases and storing their outcomes.

use std::time::Duration;

use futures_util::future::try_join_all;
use mtaio_jobs::store::{End, Ended, Hold, QueueInfo, StoreError, Taken, Update};

use super::reply::store_error;
use super::script::{Call, MAX_BATCH, MAX_REPLY_BYTES, batches};
use super::store::RedisJobs;
use crate::eviction::Purpose;

/// The maximum number of concurrent calls for one renewal or one report of outcomes.
const MAX_IN_FLIGHT: usize = 16;

/// How many expired ids one call forgets, as in `script/lifecycle.lua`.
const MAX_FORGOTTEN: u64 = 1_024;

impl RedisJobs {
    pub(super) async fn take_jobs(
        &self,
        info: &QueueInfo,
        ended: Vec<Ended>,
        most: usize,
    ) -> Result<Taken, StoreError> {
        let size = |Ended { end, .. }: &Ended| {
            end.history().len() + outcome(end).map_or(0, |(_, _, content)| content.len())
        };
        let mut earlier = batches(&ended, size);
        let last = earlier.pop().unwrap_or_default();
        let mut overruled = Vec::new();
        for wave in earlier.chunks(MAX_IN_FLIGHT) {
            let calls = wave.iter().map(|ended| self.take_some(info, ended, 0));
            overruled.extend(try_join_all(calls).await?.into_iter().flat_map(|t| t.overruled));
        }
        // Only the last call starts jobs, so it has the whole quota.
        let mut taken = self.take_some(info, last, most.min(MAX_BATCH)).await?;
        taken.overruled.splice(..0, overruled);
        Ok(taken)
    }

    async fn take_some(
        &self,
        info: &QueueInfo,
        ended: &[Ended],
        most: usize,
    ) -> Result<Taken, StoreError> {
        let queue = self.queue(info);
        let before = self.before_take(&queue);
        let mut call = Call::new("take", info);
        call.count(most).number(MAX_REPLY_BYTES).flag(before.subscribes).quotas(info);
        let is_brief = ended.iter().all(|ended| matches!(ended.end, End::Finished));
        call.flag(is_brief);
        for Ended { start, end, .. } in ended {
            call.bytes(&start.id).number(start.fence);
            if !is_brief {
                let (how, delay, content) = outcome(end)?;
                call.bytes(how).duration(delay).bytes(content).bytes(end.history());
            }
        }
        let mut reply = self.run(&queue, info, &call, Purpose::Other).await.map_err(store_error)?;
        queue.wakeups.on_take(&before, reply.version, info.rt());
        let now = reply.number()?;
        let overruled = reply.overruled()?;
        let jobs = (0..reply.number()?).map(|_| reply.started(now)).collect::<Result<_, _>>()?;
        let mut taken = Taken::new(jobs, reply.counts()?);
        taken.next_due = reply.maybe_duration()?;
        taken.overruled = overruled;
        taken.version = reply.version;
        // Only calls forget ids, so many of them need frequent takes.
        taken.is_watched = taken.counts.remembered <= MAX_FORGOTTEN;
        Ok(taken)
    }

    pub(super) async fn update_attempts(
        &self,
        info: &QueueInfo,
        updates: &[Update],
    ) -> Result<Vec<Hold>, StoreError> {
        let size = |update: &Update| update.steps.iter().map(|step| step.value.len()).sum();
        let mut holds = Vec::with_capacity(updates.len());
        for wave in batches(updates, size).chunks(MAX_IN_FLIGHT) {
            let calls = wave.iter().map(|updates| self.update_some(info, updates));
            holds.extend(try_join_all(calls).await?.into_iter().flatten());
        }
        Ok(holds)
    }

    async fn update_some(
        &self,
        info: &QueueInfo,
        updates: &[Update],
    ) -> Result<Vec<Hold>, StoreError> {
        let mut call = Call::new("update", info);
        call.flag(info.compensates());
        for Update { start, renews, progress, steps, .. } in updates {
            call.bytes(&start.id).number(start.fence).flag(*renews);
            call.bytes(progress.map(|progress| progress.to_string()).unwrap_or_default());
            call.count(steps.len());
            for step in steps {
                call.bytes(&step.name).bytes(&step.value);
            }
        }
        let reply = self.run(&self.queue(info), info, &call, Purpose::Renewal).await;
        let mut reply = reply.map_err(store_error)?;
        updates.iter().map(|_| reply.hold()).collect()
    }
}

/// Returns the script's word for an outcome, its delay, and its error or result.
fn outcome(end: &End) -> Result<(&'static str, Duration, &[u8]), StoreError> {
    Ok(match end {
        End::Finished => ("finished", Duration::ZERO, &[]),
        End::Succeeded { result, .. } => ("succeeded", Duration::ZERO, result),
        End::Failed { retry_after, error, .. } => ("failed", *retry_after, error.as_bytes()),
        End::GivenUp { error, is_over_limit: true, .. } => {
            ("over limit", Duration::ZERO, error.as_bytes())
        }
        End::GivenUp { error, .. } => ("given up", Duration::ZERO, error.as_bytes()),
        End::GivenBack => ("given back", Duration::ZERO, &[]),
        End::Postponed { delay, reason, .. } => ("postponed", *delay, reason.as_bytes()),
        End::Snoozed { delay, is_sleep: true, .. } => ("sleeping", *delay, &[]),
        End::Snoozed { delay, .. } => ("snoozed", *delay, &[]),
        other => return Err(StoreError::refused(format!("unsupported outcome {other:?}"))),
    })
}
