//! Finds out which rules a store follows.

use super::HOUR;
use crate::queue::features::{Claims, declares};
use crate::store::{
    Detail, End, Ended, Feature, JobStore, NewJob, QueueInfo, Replace, Start, StoreError,
};

/// Returns whether the store has a feature. One that claims everything has to know its commands.
pub(super) async fn has_feature(
    store: &dyn JobStore,
    queue: &QueueInfo,
    feature: Feature,
) -> Result<bool, StoreError> {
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
