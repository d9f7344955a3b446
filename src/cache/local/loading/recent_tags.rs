//! Remembers which tags were invalidated while loads were running.

use std::collections::BTreeMap;

use crate::sync::Numbered;

/// The maximum number of invalidated tags remembered for a shard's flights.
const MAX_TAGS: usize = 1_024;

/// The most recently invalidated tags, each with the sequence number of its last invalidation.
pub(super) struct RecentTags<T> {
    by_number: Numbered<T>,
    numbers: BTreeMap<T, u64>,
}

impl<T: Copy + Ord> RecentTags<T> {
    pub(in crate::cache) const fn new() -> Self {
        Self { by_number: Numbered::new(), numbers: BTreeMap::new() }
    }

    /// Records an invalidation. If that displaces the oldest one, returns its number.
    pub(in crate::cache) fn record(&mut self, tag: T, number: u64) -> Option<u64> {
        if let Some(earlier) = self.numbers.insert(tag, number) {
            self.by_number.remove(earlier);
        }
        self.by_number.insert_at(number, tag);
        if self.by_number.len() <= MAX_TAGS {
            return None;
        }

        let (oldest, &tag) = self.by_number.first()?;
        self.by_number.remove(oldest);
        self.numbers.remove(&tag);
        Some(oldest)
    }

    /// Whether any of `tags` has an invalidation with a number above `since`.
    pub(super) fn has_any_after(&self, since: u64, tags: &[T]) -> bool {
        tags.iter().any(|tag| self.numbers.get(tag).is_some_and(|number| *number > since))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::cmp::Ordering;

    use super::*;

    /// A tag that counts its comparisons.
    #[derive(Clone, Copy)]
    struct Counted<'a>(u64, &'a Cell<u64>);

    impl Ord for Counted<'_> {
        fn cmp(&self, other: &Self) -> Ordering {
            self.1.set(self.1.get() + 1);
            self.0.cmp(&other.0)
        }
    }

    impl PartialOrd for Counted<'_> {
        fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
            Some(self.cmp(other))
        }
    }

    impl PartialEq for Counted<'_> {
        fn eq(&self, other: &Self) -> bool {
            self.cmp(other).is_eq()
        }
    }

    impl Eq for Counted<'_> {}

    /// The comparisons for 10,000 invalidations and checks that cycle through `tags` tags.
    fn comparisons(tags: u64) -> u64 {
        let count = Cell::new(0);
        let mut recent = RecentTags::new();
        for number in 1..=10_000 {
            // Real tags are hashes.
            let tag = Counted((number % tags).wrapping_mul(0x9e37_79b9_7f4a_7c15), &count);
            recent.record(tag, number);
            assert!(recent.has_any_after(number - 1, &[tag]));
        }
        count.get()
    }

    #[test]
    fn the_work_barely_grows_with_the_number_of_tags() {
        let few = comparisons(100);
        for tags in [1_000, 10_000] {
            let many = comparisons(tags);
            assert!(many < 3 * few, "{few} comparisons for 100 tags, and {many} for {tags}");
        }
    }

    #[test]
    fn the_least_recently_invalidated_tag_is_displaced() {
        let max = MAX_TAGS as u64;
        let mut recent = RecentTags::new();
        for tag in 1..=max {
            assert_eq!(recent.record(tag, tag), None);
        }

        assert_eq!(recent.record(1, max + 1), None, "a known tag should need no room");
        assert_eq!(recent.record(0, max + 2), Some(2));
        assert!(!recent.has_any_after(0, &[2]));
        assert!(recent.has_any_after(max, &[2, 1]));
        assert!(!recent.has_any_after(max + 1, &[1, 3]));
    }
}
