use super::event::{AnyEvent, Key};
use super::pattern::Pattern;

/// The events that a listener or a view is interested in.
#[derive(Clone)]
pub(super) enum Select {
    Event(Key),
    Pattern(Pattern),
}

impl Select {
    pub(super) fn matches(&self, event: &AnyEvent) -> bool {
        match self {
            Self::Event(key) => *key == event.key(),
            Self::Pattern(pattern) => pattern.matches(event.name()),
        }
    }
}
