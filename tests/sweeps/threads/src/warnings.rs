use std::fmt::Debug;

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::counter::Counter;

/// Runs `body`, and returns how many of the warnings logged meanwhile contain `text`.
#[expect(clippy::disallowed_methods, reason = "each scenario has a process of its own")]
pub async fn count_warnings(text: &'static str, body: impl Future) -> u32 {
    let count = Counter::default();
    // Shuttle's threads share one OS thread, so this applies to all of them.
    let _guard = tracing::subscriber::set_default(Warnings { text, count: count.clone() });
    body.await;
    count.get()
}

struct Warnings {
    text: &'static str,
    count: Counter,
}

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() == Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" && format!("{value:?}").contains(self.text) {
                self.count.increment();
            }
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        unreachable!("spans are disabled")
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
