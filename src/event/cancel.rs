//! Handles the listeners that a cancelled emit has not called.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use super::depth::Level;
use super::event::Routed;
use super::handler::Role;
use super::registry::{Entry, Registry};
use super::report::{Outcome, Report};
use crate::contain::discard;

/// Polls each invalidation once, in order, and reports the other handlers as skipped.
///
/// Views and pipes pass the cancellation on, so that their listeners are treated in the same way.
pub(super) fn skip<'a>(
    registry: &Registry,
    routed: &Arc<Routed>,
    listeners: impl Iterator<Item = &'a Entry>,
) {
    routed.is_cancelled.store(true, Ordering::Relaxed);
    let level = Level::enter();
    let is_too_deep = level.too_deep().is_some();

    for entry in listeners.filter(|entry| !entry.is_removed()) {
        if entry.handler.role == Role::Handler || is_too_deep {
            registry.hooks.on_skip(&routed.event, entry.id);
        } else if let Poll::Ready(Outcome::Other(report)) = poll_once(entry, routed) {
            for failure in &report.failures {
                registry.hooks.on_error(&routed.event, failure);
            }
            discard(report);
        }
    }
}

/// Starts a call and drops it.
fn poll_once(entry: &Entry, routed: &Arc<Routed>) -> Poll<Outcome> {
    let mut call = match entry.handler.prepare(entry.id) {
        Ok(call) => call,
        Err(panic) => return Poll::Ready(Report::of_panic(entry.id, panic)),
    };

    // With a no-op waker, the call doesn't yield to other tasks before it has done its work.
    let polled = call(&mut Some(Arc::clone(routed)), &mut Context::from_waker(Waker::noop()));
    discard(call);
    polled
}
