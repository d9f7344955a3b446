//! Tracks which request the running code belongs to.
//!
//! Cloudflare Workers cancels a request's timers when the request ends, so a single timer can't serve the whole
//! instance. It also allows only 10,000 timers per request, which rules out one timer per task. Tasks therefore share a
//! timer if they have the same *origin*.
//!
//! JavaScript doesn't say which request is running, but it drains the microtask queue before it switches to another.
//! So an origin starts when JavaScript calls into this crate, lasts while our microtasks keep running, and resumes
//! when one of its timers fires. A request can have many origins, but an origin never spans two requests.

use std::cell::Cell;

use wasm_bindgen::prelude::*;

use crate::js;

/// Later origins have higher numbers.
pub(crate) type Origin = u64;

thread_local! {
    static TRACKER: Tracker = Tracker {
        current: Cell::new(None),
        was_used: Cell::new(false),
        next: Cell::new(0),
        end_if_idle: Closure::<dyn Fn()>::new(end_if_idle).into_js_value(),
    };
}

struct Tracker {
    /// While this is `Some`, [`end_if_idle`] is in the microtask queue.
    current: Cell<Option<Origin>>,
    /// Whether the origin was used since `end_if_idle` was queued.
    was_used: Cell<bool>,
    next: Cell<Origin>,
    end_if_idle: JsValue,
}

/// Returns the origin of the running code, and extends it to the microtasks that are queued now.
pub(crate) fn current() -> Origin {
    let origin = TRACKER.with(|tracker| {
        tracker.current.get().unwrap_or_else(|| tracker.next.replace(tracker.next.get() + 1))
    });
    resume(origin);
    origin
}

/// Called when a timer of `origin` fires.
pub(crate) fn resume(origin: Origin) {
    TRACKER.with(|tracker| {
        tracker.was_used.set(true);
        if tracker.current.replace(Some(origin)).is_none() {
            js::queue_microtask(&tracker.end_if_idle);
        }
    });
}

fn end_if_idle() {
    TRACKER.with(|tracker| {
        if tracker.was_used.replace(false) {
            js::queue_microtask(&tracker.end_if_idle);
        } else {
            tracker.current.set(None);
        }
    });
}
