//! How the stages of a policy pass their permits and guards to a stream.

use std::mem;
use std::sync::{Arc, Mutex};

use super::holds::{Hold, Holds};
use super::idle::{IdleTimeout, IdleTimer};
use crate::macros::debug_shows;
use crate::sync::lock;

/// Collects the holds of one call's successful attempt. Only a call that streams has one.
#[derive(Clone, Default)]
#[doc(hidden)]
pub struct Handover(Arc<Mutex<Holds>>);

impl Handover {
    /// Takes the holds, after the policy has returned.
    pub fn take(&self) -> Holds {
        mem::take(&mut lock(&self.0))
    }

    pub(in crate::policy) fn hold(&self, hold: impl Hold + 'static) {
        lock(&self.0).held.push(Box::new(hold));
    }

    pub(in crate::policy) fn limit_idle(&self, timeout: &IdleTimeout) {
        let timer = IdleTimer::new(timeout.clone());
        lock(&self.0).limit_idle(timer);
    }
}

debug_shows! { [] Handover[] {} }
