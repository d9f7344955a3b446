//! The events that `keep_last` retains.

use std::collections::VecDeque;

use super::event::AnyEvent;
use super::pattern::Pattern;
use super::pattern_map::PatternMap;
use super::select::Select;
use crate::sync::{Numbered, sort_by_key};

/// Up to this many patterns, matching each one is faster than a lookup in the index.
const MAX_SCANNED: usize = 16;

/// The most recent events for each of several patterns.
///
/// Adding or reading events visits only the patterns that may concern them. Methods return the
/// events that they evict, since dropping those runs user code.
#[derive(Default)]
pub(super) struct History {
    buffers: Numbered<Buffer>,
    /// The number of each pattern's buffer.
    index: PatternMap<u64>,
}

/// The most recent events that match a pattern, each with its emit's sequence number.
struct Buffer {
    pattern: Pattern,
    limit: usize,
    events: VecDeque<(u64, AnyEvent)>,
}

impl History {
    /// Whether no pattern is kept.
    pub(super) fn is_unused(&self) -> bool {
        self.buffers.len() == 0
    }

    /// Keeps the last `limit` events that `pattern` matches.
    pub(super) fn set_limit(&mut self, pattern: Pattern, limit: usize) -> Vec<(u64, AnyEvent)> {
        let known = self.index.first(&pattern).copied();
        let known = known.and_then(|at| self.buffers.remove(self.index.remove(&pattern, at)?));
        let mut events = known.map(|buffer| buffer.events).unwrap_or_default();
        let evicted = events.drain(..events.len().saturating_sub(limit)).collect();

        if limit > 0 {
            self.buffers.insert_with(|at| {
                self.index.insert(&pattern, at, at);
                Buffer { pattern, limit, events }
            });
        }
        evicted
    }

    /// Adds the event of the emit with this sequence number.
    #[inline(never)]
    pub(super) fn add(&mut self, number: u64, event: &AnyEvent) -> Vec<(u64, AnyEvent)> {
        let mut evicted = Vec::new();
        self.for_each_candidate(event.name(), |buffer| {
            if buffer.pattern.matches(event.name()) {
                if buffer.events.len() == buffer.limit {
                    evicted.extend(buffer.events.pop_front());
                }
                buffer.events.push_back((number, event.clone()));
            }
        });
        evicted
    }

    /// The selected events, deduplicated and oldest first.
    pub(super) fn events(&self, select: &Select) -> Vec<AnyEvent> {
        let kept = self.candidates(select).into_iter().flat_map(|buffer| &buffer.events);
        let mut events: Vec<_> = kept.filter(|(_, event)| select.matches(event)).collect();
        sort_by_key(&mut events, |(number, _)| *number);
        events.dedup_by_key(|(number, _)| *number);
        events.into_iter().map(|(_, event)| event.clone()).collect()
    }

    /// Visits the buffers that may keep events with this name, oldest first.
    fn for_each_candidate(&mut self, name: &str, mut visit: impl FnMut(&mut Buffer)) {
        if self.buffers.len() <= MAX_SCANNED {
            self.buffers.iter_mut().for_each(|(_, buffer)| visit(buffer));
            return;
        }

        let mut found = self.index.find(name);
        found.sort_unstable();
        found.into_iter().for_each(|at| visit(&mut self.buffers[at]));
    }

    /// The buffers that may hold selected events.
    fn candidates(&self, select: &Select) -> Vec<&Buffer> {
        if self.buffers.len() <= MAX_SCANNED {
            return self.buffers.iter().map(|(_, buffer)| buffer).collect();
        }

        let found = match select {
            Select::Event(key) => self.index.find(&key.name),
            Select::Pattern(pattern) => self.index.find_overlapping(pattern),
        };
        found.into_iter().map(|at| &self.buffers[at]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::event::Key;
    use super::*;

    #[test]
    fn one_room_visits_the_same_buffers_however_many_rooms_there_are() {
        for rooms in [100, 1_000] {
            let mut history = History::default();
            history.set_limit(Pattern::everything(), 1);
            for room in 0..rooms {
                history.set_limit(format!("room.{room}.#").parse().unwrap(), 1);
            }

            let mut visited = 0;
            history.for_each_candidate("room.7.message", |_| visited += 1);
            assert_eq!(visited, 2, "an emit with {rooms} rooms");

            let by_name = Select::Event(Key::new::<u8>("room.7.message".into()));
            assert_eq!(history.candidates(&by_name).len(), 2, "a name with {rooms} rooms");
            for pattern in ["room.7.#", "room.7.*", "room.7"] {
                let select = Select::Pattern(pattern.parse().unwrap());
                assert_eq!(history.candidates(&select).len(), 2, "{pattern} with {rooms} rooms");
            }
        }
    }
}
