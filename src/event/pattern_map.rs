use std::hash::BuildHasher;
use std::str::Split;

use hashbrown::HashTable;
use smallvec::SmallVec;

use super::pattern::Pattern;
use crate::sync::{KeyedState, Numbered, shrink_table, shrunk_to, sort_by_key};

/// Values stored by pattern and looked up by name.
///
/// A lookup's cost depends on the name's depth, and not on the number of patterns. The tree is
/// created with the first pattern, since most emitters have none.
pub(super) struct PatternMap<V>(Option<Box<Tree<V>>>);

pub(super) type Found<V> = SmallVec<V, 4>;

/// A tree with one node for each level of a pattern. It is no deeper than
/// [`MAX_LEVELS`](super::pattern::MAX_LEVELS), which bounds the recursion whatever a name's depth.
struct Tree<V> {
    root: Node<V>,
    hasher: KeyedState,
}

struct Node<V> {
    level: Box<str>,
    /// The values of the pattern that ends here.
    values: Numbered<V>,
    children: HashTable<Box<Self>>,
    /// Whether a child is or was a wildcard. Lookups needn't search for one otherwise.
    has_wildcard: bool,
}

/// The number of children that a node keeps room for after a peak.
const MIN_CHILDREN: usize = 16;

impl<V> Default for PatternMap<V> {
    fn default() -> Self {
        Self(None)
    }
}

impl<V: Clone> PatternMap<V> {
    /// Stores `value` under `number`, which must be unique in this map.
    pub(super) fn insert(&mut self, pattern: &Pattern, number: u64, value: V) {
        let new = || Box::new(Tree { root: *Node::new(""), hasher: KeyedState::random() });
        let Tree { root, hasher } = &mut **self.0.get_or_insert_with(new);

        let node = pattern.levels().fold(root, |node, level| {
            node.has_wildcard |= is_wildcard(level);
            let entry = node.children.entry(hasher.hash_one(level), is(level), rehash(hasher));
            entry.or_insert_with(|| Node::new(level)).into_mut()
        });
        node.values.insert_at(number, value);
    }

    pub(super) fn remove(&mut self, pattern: &Pattern, number: u64) -> Option<V> {
        let Tree { root, hasher } = self.0.as_deref_mut()?;
        root.remove(hasher, pattern.levels(), number)
    }

    /// The value with the lowest number for exactly this pattern.
    pub(super) fn first(&self, pattern: &Pattern) -> Option<&V> {
        let Tree { root, hasher } = self.0.as_deref()?;
        let node = pattern.levels().try_fold(root, |node, level| node.child(hasher, level))?;
        node.values.first().map(|(_, value)| value)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().flat_map(|tree| tree.root.all_values())
    }

    /// The values of all patterns that match `name`.
    #[inline]
    pub(super) fn find(&self, name: &str) -> Found<V> {
        self.search(Some(name), false)
    }

    /// The values of all patterns that match a name that `other` matches too. It may include more,
    /// since only the levels before the first wildcard of `other` narrow the search.
    pub(super) fn find_overlapping(&self, other: &Pattern) -> Found<V> {
        let prefix = Some(other.prefix()).filter(|prefix| !prefix.is_empty());
        self.search(prefix, other.prefix() != other.as_str())
    }

    #[inline]
    fn search(&self, name: Option<&str>, is_prefix: bool) -> Found<V> {
        let mut found = Found::new();
        if let Some(tree) = &self.0 {
            tree.walk(&tree.root, name, is_prefix, &mut found);
        }
        found
    }
}

impl<V: Clone> Tree<V> {
    /// Finds the patterns below `node` that match the remaining levels in `name`. With `is_prefix`,
    /// any levels may follow those.
    fn walk(&self, node: &Node<V>, name: Option<&str>, is_prefix: bool, found: &mut Found<V>) {
        let mut node = node;
        let mut name = name;
        while name.is_some() || !is_prefix {
            if node.has_wildcard
                && let Some(any) = node.child(&self.hasher, "#")
            {
                any.add_values(found);
            }
            let Some(levels) = name else { return node.add_values(found) };

            // Levels are short, so this is faster than `split_once`.
            let dot = levels.bytes().position(|byte| byte == b'.');
            let word = dot.map_or(levels, |dot| &levels[..dot]);
            name = dot.map(|dot| &levels[dot + 1..]);
            if node.has_wildcard
                && let Some(one) = node.child(&self.hasher, "*")
            {
                self.walk(one, name, is_prefix, found);
            }

            // A wildcard character in a name has no special meaning.
            let child = node.child(&self.hasher, word).filter(|_| !is_wildcard(word));
            let Some(child) = child else { return };
            node = child;
        }
        found.extend(node.all_values().cloned());
    }
}

impl<V> Drop for Tree<V> {
    /// Drops the nodes without recursion, and in an order that doesn't depend on the hasher.
    fn drop(&mut self) {
        let mut attached = Vec::from_iter(self.root.children.drain());
        let mut detached = Vec::new();
        while let Some(mut node) = attached.pop() {
            attached.extend(node.children.drain());
            detached.push(node);
        }
        sort_by_key(&mut detached, |node| node.values.first().map(|(number, _)| number));
    }
}

impl<V: Clone> Node<V> {
    fn new(level: &str) -> Box<Self> {
        let values = Numbered::new();
        let children = HashTable::new();
        Box::new(Self { level: level.into(), values, children, has_wildcard: false })
    }

    #[inline]
    fn child(&self, hasher: &KeyedState, level: &str) -> Option<&Self> {
        self.children.find(hasher.hash_one(level), is(level)).map(|node| &**node)
    }

    fn add_values(&self, found: &mut Found<V>) {
        self.values.iter().for_each(|(_, value)| found.push(value.clone()));
    }

    /// The values of this node and of all below it, by number.
    fn all_values(&self) -> impl Iterator<Item = &V> {
        let mut nodes = vec![self];
        let mut all = Vec::new();
        while let Some(node) = nodes.pop() {
            all.extend(node.values.iter());
            nodes.extend(node.children.iter().map(|node| &**node));
        }
        sort_by_key(&mut all, |(number, _)| *number);
        all.into_iter().map(|(_, value)| value)
    }

    /// Removes a value, and the nodes that this leaves empty.
    fn remove(&mut self, hasher: &KeyedState, mut path: Split<'_, char>, number: u64) -> Option<V> {
        let Some(level) = path.next() else { return self.values.remove(number) };
        let mut child = self.children.find_entry(hasher.hash_one(level), is(level)).ok()?;
        let removed = child.get_mut().remove(hasher, path, number);

        if child.get().values.len() == 0 && child.get().children.is_empty() {
            child.remove();
        }
        if shrunk_to(self.children.len(), self.children.capacity(), MIN_CHILDREN).is_some() {
            shrink_table(&mut self.children, rehash(hasher));
        }
        removed
    }
}

#[inline]
fn is_wildcard(level: &str) -> bool {
    matches!(level, "*" | "#")
}

fn is<V>(level: &str) -> impl Fn(&Box<Node<V>>) -> bool {
    move |node| *node.level == *level
}

fn rehash<V>(hasher: &KeyedState) -> impl Fn(&Box<Node<V>>) -> u64 {
    move |node| hasher.hash_one(&*node.level)
}
