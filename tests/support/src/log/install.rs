//! Installs a `tracing` subscriber for one test, without a race with the other tests of its binary.

use std::sync::LazyLock;

use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::DefaultGuard;
use tracing::{Dispatch, Event, Metadata, Subscriber};

/// Makes `subscriber` this thread's default until the guard is dropped. Use it instead of `tracing`'s `set_default` and
/// `with_default`.
///
/// The first thread to reach a callsite caches, for the whole process, whether any subscriber is interested in it. While
/// there is only one dispatcher, `tracing` takes a shortcut and asks that thread's default subscriber alone. So a test
/// without a subscriber can disable a callsite for a test that has one, even after `rebuild_interest_cache`.
///
/// A dispatcher that is created first and never dropped rules out the shortcut: there are two by the time that any
/// level is enabled, and no callsite is registered before then.
#[expect(clippy::disallowed_methods, reason = "this is the replacement")]
pub fn set_subscriber(subscriber: impl Subscriber + Send + Sync + 'static) -> DefaultGuard {
    static FIRST: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(Off));
    LazyLock::force(&FIRST);
    tracing::subscriber::set_default(subscriber)
}

/// Unlike `NoSubscriber`, it leaves the process's maximum level at `OFF`.
struct Off;

impl Subscriber for Off {
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn enabled(&self, _: &Metadata<'_>) -> bool {
        false
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, _: &Event<'_>) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
