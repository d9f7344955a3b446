//! The retained values of topics, looked up by pattern.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::mem;
use std::ops::Bound;
use std::sync::Arc;

use mtaio_runtime::__private::RandomKeys;

use super::pattern::{MAX_LEVELS, Pattern};

/// A value for each topic, with an inverted index. A lookup only visits the topics that have the
/// pattern's rarest [`Term`], wherever its wildcards are, or its prefix if that is rarer.
pub(super) struct Retained<V> {
    values: BTreeMap<Arc<str>, V>,
    /// The hash of a term, and a topic that has it.
    index: BTreeSet<(u64, Arc<str>)>,
    hasher: RandomKeys,
}

/// A property of a topic that a pattern can require.
#[derive(Hash)]
enum Term<'a> {
    Word { level: usize, word: &'a str },
    Levels(usize),
}

/// Returns the terms of a topic or a pattern, except at levels that no pattern reaches.
fn terms(name: &str) -> impl Iterator<Item = Term<'_>> {
    let words = name.split('.').take(MAX_LEVELS).enumerate();
    let words = words.map(|(level, word)| Term::Word { level, word });
    words.chain([Term::Levels(name.split('.').count())])
}

impl<V> Retained<V> {
    pub(super) fn new() -> Self {
        Self { values: BTreeMap::new(), index: BTreeSet::new(), hasher: RandomKeys::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.values.len()
    }

    pub(super) fn contains(&self, topic: &str) -> bool {
        self.values.contains_key(topic)
    }

    /// Stores `value`, and returns the one that it replaces.
    pub(super) fn insert(&mut self, topic: &str, value: V) -> Option<V> {
        if let Some(known) = self.values.get_mut(topic) {
            return Some(mem::replace(known, value));
        }

        let topic = Arc::<str>::from(topic);
        for term in terms(&topic) {
            self.index.insert((self.hasher.hash_one(term), Arc::clone(&topic)));
        }
        self.values.insert(topic, value)
    }

    pub(super) fn remove(&mut self, topic: &str) -> Option<V> {
        let (topic, value) = self.values.remove_entry(topic)?;
        for term in terms(&topic) {
            self.index.remove(&(self.hasher.hash_one(term), Arc::clone(&topic)));
        }
        Some(value)
    }

    /// Returns the values of the topics that match `pattern`, sorted by topic.
    pub(super) fn matching(&self, pattern: &Pattern) -> impl DoubleEndedIterator<Item = &V> {
        let topics = self.candidates(pattern).into_iter().filter(|topic| pattern.matches(topic));
        topics.filter_map(|topic| self.values.get(topic))
    }

    /// Returns sorted topics, among which are all that match `pattern`.
    fn candidates(&self, pattern: &Pattern) -> Vec<&str> {
        if self.values.is_empty() {
            return Vec::new();
        }

        let required = terms(pattern.as_str()).filter(|term| match term {
            Term::Word { word, .. } => !matches!(*word, "*" | "#"),
            Term::Levels(_) => !pattern.as_str().ends_with('#'),
        });
        let lists = Vec::from_iter(required.map(|term| self.topics(self.hasher.hash_one(term))));

        // Walk all lists in step, so that a long one costs no more than the shortest.
        let mut rests = lists.clone();
        for _ in self.starting_with(pattern.prefix()) {
            if let Some(shortest) = rests.iter_mut().position(|rest| rest.next().is_none()) {
                return lists[shortest].clone().collect();
            }
        }
        self.starting_with(pattern.prefix()).collect()
    }

    fn starting_with<'a>(&'a self, prefix: &str) -> impl Iterator<Item = &'a str> {
        let from = self.values.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|(topic, _)| &**topic).take_while(move |topic| topic.starts_with(prefix))
    }

    /// Returns the topics that have the term with this hash.
    fn topics(&self, term: u64) -> impl Iterator<Item = &str> + Clone {
        let entries = self.index.range((term, Arc::<str>::default())..);
        entries.take_while(move |(hash, _)| *hash == term).map(|(_, topic)| &**topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns every name of one to three of these levels.
    fn names(levels: &[&str]) -> Vec<String> {
        let mut names = Vec::from_iter(levels.iter().map(ToString::to_string));
        for index in 0..levels.len() + levels.len().pow(2) {
            let parent = names[index].clone();
            names.extend(levels.iter().map(|level| format!("{parent}.{level}")));
        }
        names
    }

    #[test]
    fn a_lookup_finds_what_a_scan_finds() {
        let mut topics = names(&["a", "ab", "", "*", "#"]);
        topics.push(["a"; 2 * MAX_LEVELS].join("."));
        topics.sort();

        let mut retained = Retained::new();
        for topic in &topics {
            assert_eq!(retained.insert(topic, String::new()), None);
            assert_eq!(retained.insert(topic, topic.clone()), Some(String::new()));
        }

        while !topics.is_empty() {
            let patterns = names(&["a", "ab", "*", "#"]);
            for pattern in patterns.iter().filter_map(|text| Pattern::new(text).ok()) {
                let scanned = topics.iter().filter(|topic| pattern.matches(topic));
                assert!(retained.matching(&pattern).eq(scanned), "{pattern}");
            }
            for topic in topics.split_off(topics.len() / 2) {
                assert_eq!(retained.remove(&topic), Some(topic));
            }
        }
        assert!(retained.index.is_empty(), "removed topics should leave nothing in the index");
    }

    #[test]
    fn a_lookup_visits_only_the_topics_of_its_rarest_term() -> Result<(), crate::ConfigError> {
        let mut retained = Retained::new();
        for number in 0..1_000 {
            retained.insert(&format!("sites.{number}.sensor{number}"), ());
        }

        for pattern in ["sites.1.sensor1", "sites.1.#", "*.1.*", "sites.*.sensor1", "*.*.sensor1.#"]
        {
            assert_eq!(retained.candidates(&pattern.parse()?), ["sites.1.sensor1"], "{pattern}");
        }
        assert!(retained.candidates(&"sites.*".parse()?).is_empty());
        Ok(())
    }

    #[test]
    fn a_rare_prefix_of_common_words_narrows_a_lookup() -> Result<(), crate::ConfigError> {
        let mut retained = Retained::new();
        for topic in names(&["0", "1", "2", "3"]) {
            retained.insert(&topic, ());
        }

        assert_eq!(retained.candidates(&"1.2.3".parse()?), ["1.2.3"]);
        let below = ["1.2", "1.2.0", "1.2.1", "1.2.2", "1.2.3"];
        assert_eq!(retained.candidates(&"1.2.#".parse()?), below);
        Ok(())
    }
}
