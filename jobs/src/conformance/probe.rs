//! Finds out which rules a store follows.

use super::HOUR;
use crate::queue::fallback::try_conditional;
use crate::queue::features::{Claims, PROBE_ID, declares};
use crate::store::{
    Command, Condition, Detail, End, Ended, Feature, JobState, JobStore, NewJob, QueueInfo,
    Replace, Start, StoreError,
};

/// Returns whether the store has a feature. One that claims everything has to know its commands.
pub(super) async fn has_feature(
    store: &dyn JobStore,
    queue: &QueueInfo,
    feature: Feature,
) -> Result<bool, StoreError> {
    if feature == Feature::Conditions && declares(store, feature) {
        let probe = Command::CancelIf(vec![PROBE_ID.to_owned()], Condition::new(JobState::Dead));
        return Ok(try_conditional(store, queue, probe).await?.is_some());
    }
    Ok(declares(store, feature) && !Claims::default().is_false(store, queue, feature).await?)
}

/// Returns whether successors take over early and keep their place, as with [`Feature::Lifecycle`].
///
/// A store that doesn't declare the feature may follow its rules anyway, as a wrapper around a built-in store does. It
/// must then follow them consistently, so one experiment in an empty queue decides.
pub(super) async fn has_early_successors(
    store: &dyn JobStore,
    queue: &QueueInfo,
) -> Result<bool, StoreError> {
    let has_lifecycle = has_feature(store, queue, Feature::Lifecycle).await?;
    if has_lifecycle || !store.supports(Feature::Control) {
        return Ok(has_lifecycle);
    }
    let job = NewJob::new("probe", []);
    store.push(queue, job.clone()).await?;
    let taken = store.take(queue, Vec::new(), 1).await?.jobs.into_iter();
    let failed = taken.map(|job| Ended {
        start: Start { id: job.id, fence: job.fence },
        end: End::failed("no", HOUR),
    });
    store.take(queue, failed.collect(), 0).await?;
    store.push(queue, NewJob { replace: Some(Replace::default()), ..job.clone() }).await?;
    let records = store.find(queue, vec![job.id], Detail::Summary).await?;
    Ok(!records.iter().flatten().any(|record| record.has_successor))
}
