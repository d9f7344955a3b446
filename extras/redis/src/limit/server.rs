use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use mtaio::ConfigError;
use mtaio::cache::NodeError;
use mtaio::limit::AcquireError;
use mtaio::monitor::{Collection, Problem, Section, Severity, Stats};
use mtaio::time::timeout;
use mtaio_runtime::{DynRuntime, Instant, Runtime};
use parking_lot::Mutex;

use super::agreement::{Agreement, LOWEST_SETTINGS, Terms};
use super::call_timeout::call_timeout;
use super::queue::Queue;
use crate::eviction::{self, Eviction, Keys, MAY_EVICT, Purpose};
use crate::log;
use crate::protocol::script::{Script, ScriptNode};

/// The key of a limit on its server.
pub(super) struct Server {
    common: Arc<Common>,
    key: String,
    /// The key's own settings, which replace those of the limit. Instances don't compare them.
    key_terms: Mutex<Option<Terms>>,
    /// `None` for the limit's own key, which reports the totals.
    key_counters: Option<Counters>,
}

#[derive(Default)]
struct Counters {
    calls: AtomicU64,
    failed: AtomicU64,
    fallbacks: AtomicU64,
}

/// The state that all keys of a limit share.
struct Common {
    rt: DynRuntime,
    node: Arc<dyn ScriptNode>,
    name: String,
    /// The call timeout.
    timeout: Duration,
    /// The current outage. All keys share it, so that they don't each have to time out to detect it.
    outage: Mutex<Option<Outage>>,
    /// Whether an outage has been logged and its end hasn't. A settings query doesn't clear this, because it can
    /// succeed while the limit's own script keeps failing.
    has_warned: AtomicBool,
    terms: Agreement,
    eviction: Eviction,
    totals: Counters,
}

/// The settings of a [`Server`].
pub(super) struct ServerBuilder {
    node: Arc<dyn ScriptNode>,
    name: String,
    pub(super) timeout: Duration,
}

/// Whether a script is sent again after a lost connection, even though the server may have run it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Resend {
    Once,
    Never,
}

struct Outage {
    /// The fallback applies until this time. After that, the next caller retries the server.
    until: Instant,
    error: Arc<NodeError>,
}

/// Statistics of a shared limiter in this instance. Counters start when it is built.
///
/// [`Registry::watch`](mtaio::monitor::Registry::watch) shows them as metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SharedLimitStats {
    /// Calls to the server.
    pub calls: u64,
    /// Failed calls to the server.
    pub failed: u64,
    /// `false` if the last call to the server failed.
    pub is_reachable: bool,
    /// Callers that the [`Fallback`](super::Fallback) has admitted or rejected.
    pub fallbacks: u64,
    /// Waiting callers.
    pub waiting: u64,
    /// Permits in use, for a [`SharedConcurrencyLimiter`](super::SharedConcurrencyLimiter).
    pub in_use: Option<u64>,
    /// Whether the server may evict the limit when it runs out of memory. Set `maxmemory-policy` to `noeviction`.
    /// `false` until the first reply.
    pub may_be_evicted: bool,
    /// Whether the server hides its eviction policy, usually because the user may not run `INFO`.
    pub is_eviction_unknown: bool,
    /// What `may_be_evicted` was after the first check.
    was_evictable_at_first: bool,
}

const LIMITS: Section = Section::new("Shared limits", "mtaio_shared_limit_waiting").columns(&[
    ("In use here", "mtaio_shared_limit_in_use"),
    ("Waiting", "mtaio_shared_limit_waiting"),
    ("By the fallback", "mtaio_shared_limit_fallback_total"),
]);

impl Stats for SharedLimitStats {
    fn tell(&self, metrics: &mut Collection) {
        metrics.section(&LIMITS, |metrics| self.report(metrics));
    }
}

impl SharedLimitStats {
    fn report(&self, metrics: &mut Collection) {
        let is_reachable = u8::from(self.is_reachable).into();
        let is_evictable = u8::from(self.may_be_evicted).into();
        for (name, help, value) in [
            ("mtaio_shared_limit_reachable", "1 if the server is reachable.", Some(is_reachable)),
            ("mtaio_shared_limit_evictable", "1 if the server may evict it.", Some(is_evictable)),
            ("mtaio_shared_limit_waiting", "Waiting callers.", Some(self.waiting as f64)),
            ("mtaio_shared_limit_in_use", "Permits in use.", self.in_use.map(|count| count as f64)),
        ] {
            if let Some(value) = value {
                metrics.gauge(name, help, &[], value);
            }
        }
        for (name, help, count) in [
            ("mtaio_shared_limit_calls_total", "Calls to the server.", self.calls),
            ("mtaio_shared_limit_failed_total", "Failed calls to the server.", self.failed),
            ("mtaio_shared_limit_fallback_total", "Calls handled by the fallback.", self.fallbacks),
        ] {
            metrics.counter(name, help, &[], count);
        }
        if !self.is_reachable {
            metrics.problem(Problem::new(Severity::Critical, "can't reach its server"));
        }
        let status = eviction::Status {
            may_be_evicted: self.may_be_evicted,
            was_evictable_at_first: self.was_evictable_at_first,
            is_unknown: self.is_eviction_unknown,
        };
        eviction::report(metrics, status);
        let text = "is using its fallback";
        metrics.problem(Problem::counted(Severity::Warning, text, self.fallbacks));
    }
}

/// The delay between attempts to reach the server.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_NAME_LEN: usize = 128;
const MAX_KEY_LEN: usize = 256;

impl ServerBuilder {
    pub(super) const fn new(node: Arc<dyn ScriptNode>, name: String) -> Self {
        Self { node, name, timeout: Duration::from_millis(500) }
    }

    /// `kind` separates limits of different kinds with the same name.
    pub(super) fn build(
        self,
        rt: &DynRuntime,
        kind: &str,
        terms: Terms,
    ) -> Result<Server, ConfigError> {
        let Self { node, name, timeout } = self;
        if name.is_empty() || name.len() > MAX_NAME_LEN || name.contains('|') {
            let name = name.chars().take(MAX_NAME_LEN).collect::<String>();
            let allowed = "1 to 128 bytes without `|`";
            return Err(ConfigError::new("name", format!("{name:?}"), allowed));
        }
        check_period("timeout", timeout)?;
        // Limit names are never empty, so this key can't collide with a limit's key.
        let terms = Agreement::new(format!("mtaio:{kind}:|settings|{name}"), terms);
        let (rt, outage) = (rt.clone(), Mutex::default());
        let (key, has_warned) = (format!("mtaio:{kind}:{name}"), AtomicBool::new(false));
        // Warnings name no subkey, since it may be a secret.
        let eviction = Eviction::new(&key, Keys::Expiring);
        let totals = Counters::default();
        let common =
            Common { rt, node, name, timeout, outage, has_warned, terms, eviction, totals };
        Ok(Server {
            common: Arc::new(common),
            key,
            key_terms: Mutex::default(),
            key_counters: None,
        })
    }
}

impl fmt::Debug for ServerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerBuilder")
            .field("name", &self.name)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

impl Server {
    /// Returns the handle for the subkey `name`, which may be untrusted input.
    pub(super) fn for_key(&self, name: &str) -> Result<Self, ConfigError> {
        if name.len() > MAX_KEY_LEN {
            let allowed = "at most 256 bytes";
            return Err(ConfigError::new("key", format!("{} bytes", name.len()), allowed));
        }
        // The name of a limit has no `|`, so no two limits have the same key.
        Ok(Self {
            common: Arc::clone(&self.common),
            key: format!("{}|{name}", self.key),
            key_terms: Mutex::default(),
            key_counters: Some(Counters::default()),
        })
    }

    pub(super) const fn is_subkey(&self) -> bool {
        self.key_counters.is_some()
    }

    pub(super) fn key_terms(&self) -> Option<Terms> {
        *self.key_terms.lock()
    }

    pub(super) fn set_key_terms(&self, terms: Terms) {
        *self.key_terms.lock() = Some(terms);
    }

    /// The key's own rate, as a multiple of the limit's.
    pub(super) fn key_scale(&self) -> Option<f64> {
        Some(self.key_terms()?.rate / self.common.terms.own().rate)
    }

    pub(super) fn runtime(&self) -> &DynRuntime {
        &self.common.rt
    }

    /// The name of the limit. Unlike the key, it has no subkey, which may be a secret.
    pub(super) fn name(&self) -> &str {
        &self.common.name
    }

    pub(super) fn key(&self) -> &str {
        &self.key
    }

    pub(super) fn timeout(&self) -> Duration {
        self.common.timeout
    }

    /// Whether the fallback currently applies.
    pub(super) fn is_down(&self) -> bool {
        self.next_attempt().is_some()
    }

    /// The error of a call that the fallback rejects.
    pub(super) fn refusal(&self) -> AcquireError {
        AcquireError::Unavailable { retry_after: self.next_attempt() }
    }

    /// The time until the server is retried, if the fallback currently applies.
    pub(super) fn next_attempt(&self) -> Option<Duration> {
        let until = self.common.outage.lock().as_ref()?.until;
        until.checked_duration_since(self.common.rt.now()).filter(|left| !left.is_zero())
    }

    /// The key's own settings, or else those of this instance.
    pub(super) fn terms(&self) -> Terms {
        self.key_terms().unwrap_or_else(|| self.common.terms.own())
    }

    /// Changes the settings of this instance, for all keys that don't have their own.
    pub(super) fn set_terms(&self, terms: Terms) {
        self.common.terms.set(terms);
    }

    /// The key's own settings, or else the lowest of all instances. Returns `None` if the server is
    /// unreachable.
    pub(super) async fn lowest_terms(&self, purpose: Purpose) -> Option<Terms> {
        // Every key needs the query, which also checks the eviction policy.
        let agreed = self.agreed_terms(purpose).await?;
        Some(self.key_terms().unwrap_or(agreed))
    }

    async fn agreed_terms(&self, purpose: Purpose) -> Option<Terms> {
        let Common { rt, terms, eviction, .. } = &*self.common;
        let query = match terms.query(rt.now()) {
            Ok(known) => return Some(known),
            Err(query) => query,
        };
        match self
            .call_script(&LOWEST_SETTINGS, query.key(), &query.arguments(), Resend::Once)
            .await
        {
            // The user may only have permission for the limit's own key.
            Err(error @ NodeError::Refused { .. }) => {
                terms.refused(error);
                Some(terms.own())
            }
            reply => {
                // Count a failed settings query as a call, because it fails the call that needed the settings.
                if reply.is_err() {
                    self.count(|counters| &counters.calls);
                }
                let lowest = terms.apply(&query, self.record(reply)?);
                eviction.check(rt, purpose, || self.eviction_policy()).await;
                Some(lowest)
            }
        }
    }

    fn eviction_policy(&self) -> impl Future<Output = Result<Vec<i64>, NodeError>> + use<> {
        let rt = self.common.rt.clone();
        let node = Arc::clone(&self.common.node);
        let limit = self.common.timeout;
        let key = self.key.clone();
        async move { timeout(&rt, limit, node.run_script(&MAY_EVICT, key.as_bytes(), &[])).await? }
    }

    /// Runs a script that returns `N` numbers. On failure, starts an outage and returns `None`.
    pub(super) async fn run<const N: usize>(
        &self,
        script: &Script,
        arguments: &[&str],
    ) -> Option<[i64; N]> {
        self.run_with(script, arguments, Resend::Once).await
    }

    pub(super) async fn run_with<const N: usize>(
        &self,
        script: &Script,
        arguments: &[&str],
        resend: Resend,
    ) -> Option<[i64; N]> {
        self.count(|counters| &counters.calls);
        let reply = self.call_script(script, &self.key, arguments, resend).await;

        let terms = &self.common.terms;
        if let Some(error) = terms.refusal_to_report(reply.is_ok()) {
            log::limit_settings_refused(self.name(), terms.key(), &error);
        }

        let numbers = self.record(reply)?;
        if self.common.has_warned.swap(false, Ordering::Relaxed) {
            log::limit_recovered(self.name());
        }
        Some(numbers)
    }

    async fn call_script<const N: usize>(
        &self,
        script: &Script,
        key: &str,
        arguments: &[&str],
        resend: Resend,
    ) -> Result<[i64; N], NodeError> {
        let Common { rt, node, timeout: limit, outage, .. } = &*self.common;
        // One caller probes the server while the others use the fallback.
        let until = rt.now().saturating_add(*limit).saturating_add(RETRY_INTERVAL);
        if let Some(outage) = &mut *outage.lock() {
            outage.until = until;
        }
        let arguments: Vec<&[u8]> = arguments.iter().map(|argument| argument.as_bytes()).collect();
        let attempt = || node.run_script(script, key.as_bytes(), &arguments);
        let call = pin!(async {
            match attempt().await {
                // The connection was lost or reached a replica, so the retry opens a new one. Any tokens that the first
                // attempt took are lost.
                Err(error) if error.is_fault() && resend == Resend::Once => attempt().await,
                reply => reply,
            }
        });

        let numbers = call_timeout(rt, *limit, call).await??;
        <[i64; N]>::try_from(numbers).map_err(|numbers| {
            NodeError::protocol(format!(
                "a script returned {} numbers, expected {N}",
                numbers.len()
            ))
        })
    }

    /// Begins an outage after an error, and ends it after a reply.
    fn record<T>(&self, reply: Result<T, NodeError>) -> Option<T> {
        let Common { rt, outage, has_warned, .. } = &*self.common;
        let (reply, now) = match reply {
            Ok(reply) => (Some(reply), None),
            Err(error) => {
                self.count(|counters| &counters.failed);
                if !has_warned.swap(true, Ordering::Relaxed) {
                    log::limit_unavailable(self.name(), &error);
                }
                let until = rt.now().saturating_add(RETRY_INTERVAL);
                (None, Some(Outage { until, error: Arc::new(error) }))
            }
        };
        let last = std::mem::replace(&mut *outage.lock(), now);
        drop(last);
        reply
    }

    pub(super) fn last_error(&self) -> Option<Arc<NodeError>> {
        self.common.outage.lock().as_ref().map(|outage| Arc::clone(&outage.error))
    }

    /// Counts a caller that the fallback handles.
    pub(super) fn count_fallback(&self) {
        self.count(|counters| &counters.fallbacks);
    }

    fn count(&self, counter: fn(&Counters) -> &AtomicU64) {
        for counters in self.key_counters.iter().chain([&self.common.totals]) {
            counter(counters).fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn stats(&self, queue: &Queue, in_use: Option<u64>) -> SharedLimitStats {
        let eviction = self.common.eviction.status();
        let counters = self.key_counters.as_ref().unwrap_or(&self.common.totals);
        SharedLimitStats {
            calls: counters.calls.load(Ordering::Relaxed),
            failed: counters.failed.load(Ordering::Relaxed),
            is_reachable: self.common.outage.lock().is_none(),
            fallbacks: counters.fallbacks.load(Ordering::Relaxed),
            waiting: queue.waiting(),
            in_use,
            may_be_evicted: eviction.may_be_evicted,
            is_eviction_unknown: eviction.is_unknown,
            was_evictable_at_first: eviction.was_evictable_at_first,
        }
    }
}

/// Checks a timeout or TTL.
pub(super) fn check_period(field: &'static str, period: Duration) -> Result<(), ConfigError> {
    const MIN_PERIOD: Duration = Duration::from_millis(10);
    const MAX_PERIOD: Duration = Duration::from_hours(24);
    if (MIN_PERIOD..=MAX_PERIOD).contains(&period) {
        return Ok(());
    }
    Err(ConfigError::new(field, format!("{period:?}"), "10 ms to a day"))
}
