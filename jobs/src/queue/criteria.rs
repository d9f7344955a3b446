use super::Shared;
use super::error_pattern::pattern_of;
use crate::store::{DelayReason, Feature, JobRecord, JobState, StoreError};

/// The filters that a store can't apply. They look only at a job's summary, and never at its payload, headers or steps,
/// which the admin service may have to hide.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Criteria {
    pub(crate) key: Option<String>,
    pub(crate) error_contains: Option<String>,
    /// A job has to have one of these, unless there are none.
    pub(crate) error_patterns: Vec<String>,
    pub(crate) delay_reason: Option<DelayReason>,
}

impl Criteria {
    /// Fails if these jobs can't match because their store doesn't record why a job is delayed.
    pub(crate) async fn check_page(
        &self,
        queue: &Shared,
        jobs: &[JobRecord],
    ) -> Result<(), StoreError> {
        let has_no_reason =
            |job: &JobRecord| job.state == JobState::Delayed && job.delay_reason.is_none();
        if self.delay_reason.is_some() && jobs.iter().any(has_no_reason) {
            queue.verify(Feature::Lifecycle).await?;
        }
        Ok(())
    }

    pub(crate) fn matches(&self, job: &JobRecord) -> bool {
        let Self { key, error_contains, error_patterns, delay_reason } = self;
        let error = job.last_error.as_deref();
        (key.is_none() || *key == job.key)
            && (delay_reason.is_none() || *delay_reason == job.delay_reason)
            && error_contains.as_ref().is_none_or(|text| error.is_some_and(|e| e.contains(text)))
            && (error_patterns.is_empty()
                || error.is_some_and(|e| error_patterns.contains(&pattern_of(e))))
    }
}
