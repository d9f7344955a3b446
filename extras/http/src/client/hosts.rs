//! What a layer's services share: the table of policies per host, and the latest settings.

use std::any::Any;
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{Response, StatusCode};
use mtaio::keyed::{InUse, KeyPart, PerKey};
use mtaio::monitor::{AdaptiveRateGauge, Collection, PolicyCounts, Stats};
use mtaio::policy::{BreakerStats, Endpoints, EndpointsBuilder, Policy, PolicySettings};
use mtaio::{ConfigError, DynRuntime};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::base_url::BaseUrl;
use super::cause::RootCause;
use super::error::Failure;
use super::redact::HiddenPorts;
use super::responses::Responses;
use super::serving::LastSuccess;
use crate::headers::{retry_after, status_of};

#[derive(Clone)]
pub(super) struct Shared {
    pub(super) rt: DynRuntime,
    pub(super) policies: PerKey<String, HostPolicy>,
    /// The policy shared by all authorities that don't fit in `policies`. New settings are validated against it.
    pub(super) sample: Policy<Failure>,
    pub(super) latest: Arc<Latest>,
    pub(super) responses: Arc<Responses>,
    pub(super) hidden_ports: Arc<HiddenPorts>,
    /// The function that groups requests, if they aren't grouped by authority.
    pub(super) key: Option<Arc<Key>>,
    pub(super) is_failure: Arc<IsFailure>,
    pub(super) is_permanent: Option<Arc<IsKind>>,
    pub(super) is_unsent: Option<Arc<IsKind>>,
    pub(super) is_body_error: Option<Arc<IsKind>>,
    pub(super) root_cause: RootCause,
    /// Where every request goes, whatever host it names.
    pub(super) endpoints: Option<Endpoints<BaseUrl>>,
    /// The endpoints that the layer has built from URLs.
    pub(super) own_endpoints: Option<Endpoints<BaseUrl>>,
    /// The longest wait for a frame of a covered body.
    pub(super) idle_timeout: Option<Duration>,
}

/// The most recently applied settings and their version. Each policy picks them up on its next use.
#[derive(Default)]
pub(super) struct Latest {
    pub(super) version: AtomicU64,
    pub(super) settings: Mutex<Option<PolicySettings>>,
    /// Written under the lock of `settings`, like the version.
    pub(super) max_silence: Mutex<Option<Duration>>,
}

/// An authority's policy, and the version of the settings that it uses.
pub(super) struct HostPolicy {
    pub(super) policy: Policy<Failure>,
    /// `None` for a custom policy.
    pub(super) counts: Option<PolicyCounts>,
    pub(super) has_max_silence: AtomicBool,
    pub(super) version: AtomicU64,
    pub(super) last_success: LastSuccess,
}

/// A policy is never evicted while its circuit breaker is open, or its quota would be reset.
impl InUse for HostPolicy {
    fn is_in_use(&self) -> bool {
        self.policy.is_in_use()
    }

    fn is_shareable(&self) -> bool {
        true
    }
}

/// The metrics of a policy in a registry.
pub(super) struct HostStats(
    pub(super) Option<PolicyCounts>,
    pub(super) Option<BreakerStats>,
    pub(super) AdaptiveRateGauge,
);

impl Stats for HostStats {
    fn tell(&self, metrics: &mut Collection) {
        let Self(counts, breaker, rate) = self;
        counts.tell(metrics);
        breaker.tell(metrics);
        rate.tell(metrics);
    }
}

/// A policy and its listener's counters.
pub(super) type Counted = (Policy<Failure>, Option<PolicyCounts>);
type Key = dyn Fn(&Parts) -> String + Send + Sync;
type IsFailure = dyn Fn(StatusCode) -> bool + Send + Sync;
/// A predicate on errors. It takes `dyn Any`, so that the layer needs no type parameter for the error.
pub(super) type IsKind = dyn Fn(&dyn Any) -> bool + Send + Sync;

/// Replaces a key above 1,024 bytes, such as the host of a URL that a user has entered, with its
/// start and its hash. So it keeps a policy of its own, and fits into a metric's label.
fn bounded(key: Cow<'_, str>) -> Cow<'_, str> {
    if key.len() <= 1_024 {
        return key;
    }
    let hash = Bytes::from_owner(Sha256::digest(key.as_bytes()));
    Cow::Owned(format!("{key:.64}…{hash:x}"))
}

impl Shared {
    /// The policy for a request to `authority`, with the latest settings.
    pub(super) fn host(
        &self,
        head: &Parts,
        authority: &str,
    ) -> Result<KeyPart<String, HostPolicy>, ConfigError> {
        let key = match &self.key {
            Some(key) => Cow::Owned(key(head)),
            None => Cow::Borrowed(authority),
        };
        let host = self.policies.get(&*bounded(key))?;

        let latest = &*self.latest;
        if host.version.load(Ordering::Acquire) != latest.version.load(Ordering::Acquire) {
            let settings = latest.settings.lock();
            if let Some(settings) = &*settings {
                // The sample policy accepted these settings, so this only fails if `make` wraps them in other stages
                // for this host.
                let _ = host.policy.apply(settings);
            }

            let max_silence = *latest.max_silence.lock();
            if let Some(limit) = max_silence {
                // This only fails if `make` uses no settings for this host.
                let _ = host.policy.clone().max_silence(limit);
            }
            let has_max_silence = max_silence.is_some() || host.policy.has_max_silence();
            host.has_max_silence.store(has_max_silence, Ordering::Relaxed);
            host.version.store(latest.version.load(Ordering::Relaxed), Ordering::Release);
        }
        Ok(host)
    }

    /// Whether a request under this policy can count as a failure if it is dropped.
    pub(super) fn has_max_silence(&self, host: &HostPolicy) -> bool {
        host.has_max_silence.load(Ordering::Relaxed)
            || self.endpoints.as_ref().is_some_and(Endpoints::has_max_silence)
    }

    /// Builds endpoints that follow the layer's `max_silence`, whether it is set before or after.
    pub(super) fn build_endpoints(
        &mut self,
        mut builder: EndpointsBuilder<BaseUrl>,
    ) -> Result<Endpoints<BaseUrl>, ConfigError> {
        if let Some(limit) = *self.latest.max_silence.lock() {
            builder = builder.max_silence(limit);
        }
        Ok(self.own_endpoints.insert(builder.build(&self.rt)?).clone())
    }

    /// The policy's key, or `None` if requests are grouped by host.
    pub(super) fn key_of<'a>(&self, policy: &'a KeyPart<String, HostPolicy>) -> Option<&'a str> {
        self.key.as_ref()?;
        policy.key().map(String::as_str)
    }

    /// Classifies a response, returning `None` if it isn't a failure.
    pub(super) fn failure<R>(&self, response: &Response<R>) -> Option<Failure> {
        (self.is_failure)(status_of(response)).then(|| self.failure_of(response))
    }

    /// Converts a response into a failure, whatever its status.
    pub(super) fn failure_of<R>(&self, response: &Response<R>) -> Failure {
        let retry_after = retry_after(&self.rt, response.headers());
        Failure::Status { status: status_of(response), retry_after }
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("policies", &self.policies).finish_non_exhaustive()
    }
}
