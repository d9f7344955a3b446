//! Counts how a layer's requests end, across all hosts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use http::StatusCode;
use mtaio::monitor::{Collection, Registry, Stats};

/// How a request ended. A 401, 403 or 429 isn't also a `ClientError`.
#[derive(Clone, Copy)]
pub(super) enum Class {
    Success,
    Redirection,
    ClientError,
    Unauthorized,
    Forbidden,
    TooManyRequests,
    ServerError,
    NoResponse,
    Dropped,
}

/// The label of each [`Class`], in its order.
const LABELS: [&str; 9] = ["2xx", "3xx", "4xx", "401", "403", "429", "5xx", "error", "dropped"];

impl Class {
    pub(super) const fn of(status: StatusCode) -> Self {
        match status.as_u16() {
            401 => Self::Unauthorized,
            403 => Self::Forbidden,
            429 => Self::TooManyRequests,
            ..300 => Self::Success,
            300..400 => Self::Redirection,
            400..500 => Self::ClientError,
            500.. => Self::ServerError,
        }
    }
}

/// A counter per [`Class`].
#[derive(Default)]
pub(super) struct Responses([AtomicU64; LABELS.len()]);

impl Responses {
    pub(super) const fn begin(&self) -> InProgress<'_> {
        InProgress { responses: self, class: Class::Dropped }
    }

    /// Exports the counters, unless another layer has them under `name` or the registry is full.
    pub(super) fn watch(self: &Arc<Self>, registry: &Registry, name: &str) {
        // The first report only claims the name, so it has one series. With all of them, the metric
        // would fill long before the others, and each layer beyond that would use up the checks
        // with which the registry finds the names of dropped components.
        let is_registered = AtomicBool::new(false);
        let responses = Arc::downgrade(self);
        let stats = move || {
            let is_claim = !is_registered.swap(true, Ordering::Relaxed);
            let classes = if is_claim { 1 } else { LABELS.len() };
            Some(responses.upgrade()?.stats(classes))
        };

        // Layers without other metrics may share a name.
        let _ = registry.watch(name, stats);
    }

    fn stats(&self, classes: usize) -> ResponseStats {
        let counts = self.0.iter().take(classes);
        ResponseStats(counts.map(|count| count.load(Ordering::Relaxed)).collect())
    }
}

/// Counts a request when it is dropped, so that it counts even if its caller leaves.
pub(super) struct InProgress<'a> {
    responses: &'a Responses,
    class: Class,
}

impl InProgress<'_> {
    pub(super) fn end(mut self, class: Class) {
        self.class = class;
    }
}

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        self.responses.0[self.class as usize].fetch_add(1, Ordering::Relaxed);
    }
}

/// The counts of the first classes, or of all.
struct ResponseStats(Vec<u64>);

impl Stats for ResponseStats {
    fn tell(&self, metrics: &mut Collection) {
        for (status, &count) in LABELS.into_iter().zip(&self.0) {
            let name = "mtaio_client_responses_total";
            metrics.counter(name, "Requests that have ended.", &[("status", status)], count);
        }
    }
}
