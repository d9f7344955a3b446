use std::collections::BTreeMap;
use std::mem::take;

/// A map that keeps the `limit` most recently used keys, and never has more than twice as many.
pub(super) struct Recent<V> {
    limit: usize,
    current: BTreeMap<String, V>,
    /// The keys that were not used since `current` was last full.
    previous: BTreeMap<String, V>,
}

impl<V: Default> Recent<V> {
    pub(super) const fn new(limit: usize) -> Self {
        Self { limit, current: BTreeMap::new(), previous: BTreeMap::new() }
    }

    /// Changes a key's value, which is the default if the key is new or was forgotten.
    pub(super) fn update<T>(&mut self, key: &str, change: impl FnOnce(&mut V) -> T) -> T {
        if let Some(value) = self.current.get_mut(key) {
            return change(value);
        }

        let (key, value) =
            self.previous.remove_entry(key).unwrap_or_else(|| (key.to_owned(), V::default()));
        if self.current.len() >= self.limit {
            self.previous = take(&mut self.current);
        }
        change(self.current.entry(key).or_insert(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_keys_are_kept_and_the_size_is_bounded() {
        let mut map = Recent::<u32>::new(10);
        for number in 0..1_000 {
            map.update(&number.to_string(), |uses| *uses += 1);
            if number % 9 == 0 {
                map.update("regular", |uses| *uses += 1);
            }
            assert!(map.current.len() + map.previous.len() <= 20);
        }

        assert_eq!(["regular", "995", "0"].map(|key| map.update(key, |uses| *uses)), [112, 1, 0]);
    }
}
