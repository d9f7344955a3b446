//! The state that some calls share with the stages of their policy.
//!
//! Stages ask [`Next`](super::Next) for it. For an ordinary call it is empty at compile time, so it costs nothing.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::cost::CallCost;
use crate::log;
use crate::sync::lock;

/// The cost, the route and the failure text of a call, if it has them.
#[derive(Clone, Default)]
#[allow(unnameable_types, reason = "internal: only hidden methods use it")]
pub struct CallContext {
    pub(super) cost: Option<CallCost>,
    pub(super) route: Option<Arc<dyn Reroute>>,
    pub(super) failure_text: Option<FailureText>,
}

impl CallContext {
    /// Returns whether the call chooses among endpoints.
    #[inline(always)]
    pub(super) fn has_route(self) -> bool {
        // Destructuring lets the compiler remove the drop of a context that is always empty.
        let Self { route, .. } = self;
        route.is_some()
    }
}

/// The text that a retry logs for a call's latest failure, if its error has no room for its cause.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct FailureText(Arc<Mutex<Option<String>>>);

impl FailureText {
    /// Returns an empty text, or `None` without the `tracing` feature.
    pub fn if_logged() -> Option<Self> {
        log::IS_ON.then(|| Self(Arc::default()))
    }

    /// Describes the attempt that has just ended. With `None`, its error is logged as usual.
    pub fn set(&self, text: Option<String>) {
        *lock(&self.0) = text;
    }

    pub(super) fn take(&self) -> Option<String> {
        lock(&self.0).take()
    }
}

/// A call that chooses among [`Endpoints`](super::Endpoints), as its retry sees it.
pub(super) trait Reroute: Send + Sync {
    /// Reports that an attempt has failed, and returns where a retry would go. Returns `None` if an outer stage
    /// rejected the attempt before it could choose an endpoint.
    fn after_failure(&self) -> Option<NextEndpoint>;

    /// Returns the names of the endpoints that have failed since this was last called. A hedge can make it several.
    fn take_failed(&self) -> Option<String>;

    /// Reports that a retry surrounds the call, and will move it on while it is unsent.
    fn enter_retry(&self);

    /// Returns whether the call is known not to have been sent.
    fn is_unsent(&self) -> bool;
}

/// Where the next attempt would go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NextEndpoint {
    /// To an endpoint that the call hasn't tried. If `is_free` is set, the move is exempt from the retry budget.
    Fresh { is_free: bool },
    /// To an endpoint that has failed before.
    Failed,
    /// Nowhere until this much time has passed.
    Paused(Duration),
}
