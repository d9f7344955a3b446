use std::time::Duration;

/// A snapshot of [`Endpoints`](super::Endpoints).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EndpointsStats {
    /// The endpoints, in the order of the list.
    pub endpoints: Vec<EndpointStats>,
}

/// The health and the counters of one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EndpointStats {
    /// The endpoint's [name](super::EndpointBuilder::name).
    pub name: String,
    /// Whether it is ejected. `false` as soon as the next call may probe it.
    pub is_ejected: bool,
    /// The time left of a pause that it has requested.
    pub paused_for: Option<Duration>,
    /// Attempts that are running, or waiting for its limits.
    pub in_flight: u64,
    /// Attempts that were sent to it.
    pub attempts: u64,
    /// Attempts that counted as failures.
    pub failures: u64,
    /// Attempts that failed with a retryable error other than an outage.
    pub throttled: u64,
    /// How often it was ejected, by failures or [on request](super::EndpointHandle::eject).
    pub ejections: u64,
    /// Attempts that the caller or a deadline cancelled, and that didn't count as failures. Hedges that lost are
    /// excluded. Those that [`max_silence`](super::EndpointsBuilder::max_silence) counts toward an
    /// ejection are included here, and not in `failures`.
    pub abandoned: u64,
}

impl EndpointStats {
    /// Returns whether the endpoint is neither ejected nor paused.
    ///
    /// On a quiet service, a dead endpoint counts as available again once its ejection has ended.
    /// To prevent that, [eject](super::EndpointHandle::eject) it from your own health check.
    pub const fn is_available(&self) -> bool {
        !self.is_ejected && self.paused_for.is_none()
    }
}
