//! The state that some calls share with the stages of their policy.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::holds::Handover;
use crate::log;
use crate::macros::debug_shows;
use crate::sync::lock;

/// The route, the handover and the failure text of a call, if it has them.
#[derive(Clone, Copy)]
#[doc(hidden)]
pub struct CallContext<'a> {
    pub(super) route: Option<&'a dyn Reroute>,
    /// Where a successful attempt leaves its permits, if the call goes on as a stream.
    pub(super) handover: Option<&'a Handover>,
    pub(super) failure_text: Option<&'a FailureText>,
}

impl<'a> CallContext<'a> {
    /// The context of an ordinary call.
    pub(super) const NONE: &'static CallContext<'static> = &CallContext::new(None, None);

    /// Returns the context of a call without endpoints.
    pub const fn new(
        handover: Option<&'a Handover>,
        failure_text: Option<&'a FailureText>,
    ) -> Self {
        Self { route: None, handover, failure_text }
    }
}

debug_shows! { [] CallContext['_] {} }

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
