use super::error_pattern::pattern_of;
use super::error_search::ErrorSearch;
use crate::store::{DelayReason, JobRecord};

/// The filters that a store can't apply. They look only at a job's summary, and never at its payload, headers or steps,
/// which the admin service may have to hide.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Criteria {
    pub(crate) key: Option<String>,
    pub(crate) error_contains: Option<String>,
    pub(crate) search: Option<ErrorSearch>,
    /// A job has to have one of these, unless there are none.
    pub(crate) error_patterns: Vec<String>,
    pub(crate) delay_reason: Option<DelayReason>,
}

impl Criteria {
    pub(crate) fn matches(&self, job: &JobRecord) -> bool {
        let Self { key, error_contains, search, error_patterns, delay_reason } = self;
        let error = job.last_error.as_deref();
        (key.is_none() || *key == job.key)
            && (delay_reason.is_none() || *delay_reason == job.delay_reason)
            && error_contains.as_ref().is_none_or(|text| error.is_some_and(|e| e.contains(text)))
            && search.as_ref().is_none_or(|search| error.is_some_and(|e| search.matches(e)))
            && (error_patterns.is_empty()
                || error.is_some_and(|e| error_patterns.contains(&pattern_of(e))))
    }
}
