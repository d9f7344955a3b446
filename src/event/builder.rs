use std::sync::Arc;

use super::emitter::EventEmitter;
use super::error::Failure;
use super::event::AnyEvent;
use super::hooks::Hooks;
use super::registry::Registry;
use super::report::Report;
use crate::macros::debug_shows;

/// Settings of an [`EventEmitter`].
#[must_use = "builders do nothing until `build`"]
pub struct EmitterBuilder {
    is_concurrent: bool,
    hooks: Hooks,
}

impl EmitterBuilder {
    pub(super) fn new() -> Self {
        Self { is_concurrent: false, hooks: Hooks::default() }
    }

    /// Runs the handlers of an event concurrently. Default: one at a time.
    ///
    /// They start in their usual order, before the emit waits for any of them. A handler that returns
    /// [`Flow::Stop`](super::Flow::Stop) without awaiting anything keeps the later ones from starting.
    ///
    /// The exception is a cache's `invalidate_on`: later handlers start only once it has ended, so
    /// that they don't read the old value. On a filtered or mapped view, they also wait for that
    /// view's other handlers of high priority.
    ///
    /// **An emit still waits for all handlers**, so a slow handler delays the caller's later
    /// events. Register such a handler with [`subscribe_buffered`](super::View::subscribe_buffered)
    /// instead, which gives it its own task and buffer.
    pub const fn concurrent(mut self) -> Self {
        self.is_concurrent = true;
        self
    }

    /// Calls `hook` with each event before its handlers run.
    pub fn before(mut self, hook: impl Fn(&AnyEvent) + Send + Sync + 'static) -> Self {
        self.hooks.before = Some(Box::new(hook));
        self
    }

    /// Calls `hook` with each event after its handlers have run, or after its emit was
    /// [dropped](Report::dropped).
    pub fn after(mut self, hook: impl Fn(&AnyEvent, &Report) + Send + Sync + 'static) -> Self {
        self.hooks.after = Some(Box::new(hook));
        self
    }

    /// Calls `hook` as soon as a handler of this emitter, or of one of its views, fails or panics.
    /// It also gets each handler that a cancelled emit has [skipped](super::HandlerError::Skipped).
    ///
    /// Without a hook, the `tracing` feature logs each handler's 1st, 2nd, 4th, 8th, ... failure.
    /// After 100 handlers have failed, all further handlers share one count.
    pub fn on_error(mut self, hook: impl Fn(&AnyEvent, &Failure) + Send + Sync + 'static) -> Self {
        self.hooks.on_error = Some(Box::new(hook));
        self
    }

    /// Creates the emitter.
    pub fn build(self) -> EventEmitter {
        EventEmitter::share(Arc::new(Registry::new(self.is_concurrent, self.hooks)))
    }
}

debug_shows! { [] EmitterBuilder[] {} }
