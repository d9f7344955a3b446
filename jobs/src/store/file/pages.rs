use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use redb::StorageBackend;
use twox_hash::XxHash3_128;

use crate::store::entry::Fields;
use crate::store::table::{Keys, LAST_QUEUE_KEY, Table};

/// The pages of a file that may be damaged, as far as their checksums are right.
///
/// The engine can't read past a page that is wrong. Its [format] is public: a header with the roots of the last
/// two commits, and trees of pages, which have the checksums of the pages below them.
///
/// [format]: https://github.com/cberner/redb/blob/master/docs/design.md
pub(super) struct Pages(pub(super) Box<dyn StorageBackend>);

const PAGE: u64 = 4096;

/// The pages of a region before its data, and those of its data, as the engine creates them.
const BEFORE: u64 = 130;
const REGION: u64 = 1 << 20;

/// The version of the engine's format.
const VERSION: u8 = 3;

/// The name of the table with all rows, as the engine writes it.
const ROWS: &[u8] = b"jobs";

/// More than the depth of any tree.
const DEEPEST: u32 = 40;

/// Where a page is, and its checksum.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Link {
    number: u64,
    checksum: u128,
}

/// The content of a page, by the places of its parts.
enum Node {
    Leaf { rows: Vec<(Range<usize>, Range<usize>)> },
    Branch { keys: Vec<Range<usize>>, children: Vec<Link> },
}

/// Gets the key, the value, and where that is in the file.
type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8], u64);

/// Where a row was found.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    LastCommit,
    OlderCommit,
    /// A page that no readable page links to, so it has no checksum. It may be in use, or a leftover.
    LoosePage,
}

/// The keys above the first bound, up to and including the second. `None` is no bound.
type Bounds<Key> = (Option<Key>, Option<Key>);

/// The ranges of keys that can't be read in a tree, in their order.
#[derive(Default)]
pub(super) struct Gaps(Vec<Bounds<Vec<u8>>>);

impl Gaps {
    fn add(&mut self, (above, end): Bounds<&[u8]>) {
        self.0.push((above.map(<[u8]>::to_vec), end.map(<[u8]>::to_vec)));
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        let before = self.0.partition_point(|(_, end)| end.as_deref().is_some_and(|end| end < key));
        self.0.get(before).is_some_and(|(above, _)| above.as_deref() < Some(key))
    }
}

/// The pages and the gaps that were found while a tree was read.
#[derive(Default)]
struct Walk {
    /// The numbers of its pages, damaged ones too.
    seen: BTreeSet<u64>,
    gaps: Gaps,
}

impl Pages {
    /// Visits the rows of the last commit, and returns where some can't be read. Rows for these gaps follow: of older
    /// commits, newest first, and then of loose pages.
    pub(super) fn rows(&self, mut visit: impl FnMut(Source, &[u8], &[u8], u64)) -> Gaps {
        let commits = self.commits();
        let mut found = None;
        let (source, first) = match commits.first() {
            Some(last) => (Source::LastCommit, *last),
            None => (Source::OlderCommit, found.insert(self.find_roots()).first().copied()),
        };
        let Walk { seen, gaps } =
            self.tree(first, &mut |key, value, at| visit(source, key, value, at));
        if gaps.0.is_empty() {
            return gaps;
        }
        let mut fill = |source, key: &[u8], value: &[u8], at| {
            if gaps.contains(key) {
                visit(source, key, value, at);
            }
        };
        let found = found.unwrap_or_else(|| self.find_roots()).into_iter().map(Some);
        let older = found.filter(|root| *root != first && !commits.contains(root)).take(2);
        for root in commits.iter().copied().filter(|root| *root != first).chain(older) {
            self.tree(root, &mut |key, value, at| fill(Source::OlderCommit, key, value, at));
        }
        self.loose(&seen, &mut |key, value, at| fill(Source::LoosePage, key, value, at));
        gaps
    }

    /// Whether the file was closed normally, and a page with rows is wrong or missing. The engine checks a file only after
    /// a crash, when its last commit may be incomplete.
    pub(super) fn were_damaged_at_rest(&self) -> bool {
        let Some(header) = self.read(0, PAGE as usize) else { return false };
        // The lowest bit is the slot of the last commit. The next one is set while the file is open.
        let flags = header[9];
        let slot = &header[64 + 128 * usize::from(flags & 1)..][..128];
        let layout = [PAGE, BEFORE, REGION].map(|size| (size as u32).to_le_bytes()).concat();
        let is_known = header[12..24] == layout && slot[0] == VERSION;
        let Some((_, tables)) = commit(slot).filter(|_| is_known && flags & 2 == 0) else {
            return false;
        };
        let has_gaps = |root| !self.tree(Some(root), &mut |_, _, _| {}).gaps.0.is_empty();
        let rows = self.get(tables, ROWS).and_then(|table| root_of_table(&table));
        has_gaps(tables) || rows.is_some_and(has_gaps)
    }

    /// Reads a part of the file.
    pub(super) fn read(&self, at: u64, length: usize) -> Option<Vec<u8>> {
        let end = at.checked_add(length as u64)?;
        if end <= self.0.len().ok()? { self.0.read(at, length).ok() } else { None }
    }

    /// The trees with the rows of the last two commits, the newer first. `None` for one whose root is lost.
    fn commits(&self) -> Vec<Option<Link>> {
        let header = self.read(0, PAGE as usize).unwrap_or_default();
        let slots = [64, 192].map(|at| header.get(at..at + 128).and_then(commit));
        let mut commits: Vec<(u64, Link)> = slots.into_iter().flatten().collect();
        commits.sort_by_key(|(number, _)| std::cmp::Reverse(*number));
        commits.into_iter().map(|(_, tables)| root_of_table(&self.get(tables, ROWS)?)).collect()
    }

    /// Looks for such trees on all pages, the newest first: the header may be damaged, and pages of older commits are
    /// still there.
    fn find_roots(&self) -> Vec<Link> {
        let pages = self.0.len().unwrap_or(0) / PAGE;
        let mut found = Vec::new();
        for number in 1..pages {
            let Some(page) = self.read(number * PAGE, PAGE as usize) else { continue };
            let node = parse(&page).filter(|(_, end)| *end <= page.len());
            let Some((Node::Leaf { rows }, _)) = node else { continue };
            for (name, table) in rows {
                let root = root_of_table(&page[table]).filter(|_| &page[name] == ROWS);
                found.extend(root.and_then(|root| Some((self.last_number(root)?, root))));
            }
        }
        found.sort_by_key(|(last, _)| std::cmp::Reverse(*last));
        found.dedup();
        found.into_iter().map(|(_, root)| root).collect()
    }

    /// The sum of the last numbers of all queues, which grows with each change.
    fn last_number(&self, root: Link) -> Option<u64> {
        let queues = Fields(&self.get(root, LAST_QUEUE_KEY)?).number().ok()?;
        let last = |queue| {
            let counters = self.get(root, &Keys::new(queue).table(Table::Counters));
            counters.and_then(|counters| Fields(&counters).number().ok()).unwrap_or(0)
        };
        // It only sorts, so a part of many is enough.
        Some((1..=u32::try_from(queues).ok()?.min(1_000)).map(last).fold(0, u64::saturating_add))
    }

    fn get(&self, mut link: Link, key: &[u8]) -> Option<Vec<u8>> {
        for _ in 0..DEEPEST {
            let (_, page, node) = self.node(link)?;
            match node {
                Node::Leaf { rows } => {
                    let row = rows.into_iter().find(|(found, _)| page[found.clone()] == *key);
                    return row.map(|(_, value)| page[value].to_vec());
                }
                Node::Branch { keys, children } => {
                    link =
                        *children.get(keys.partition_point(|found| page[found.clone()] < *key))?;
                }
            }
        }
        None
    }

    /// Visits what can be read of a tree.
    fn tree(&self, root: Option<Link>, visit: Visit<'_>) -> Walk {
        let mut walk = Walk::default();
        match root {
            Some(root) => self.below(root, (None, None), DEEPEST, &mut walk, visit),
            None => walk.gaps.add((None, None)),
        }
        walk
    }

    /// In a tree each page is seen once and at most `levels` deep, so that a crafted file takes no longer than others.
    fn below(
        &self,
        link: Link,
        bounds: Bounds<&[u8]>,
        levels: u32,
        walk: &mut Walk,
        visit: Visit<'_>,
    ) {
        let may_be = levels > 0 && walk.seen.insert(link.number);
        match may_be.then(|| self.node(link)).flatten() {
            None => walk.gaps.add(bounds),
            Some((at, page, Node::Leaf { rows })) => visit_leaf(at, &page, rows, visit),
            Some((_, page, Node::Branch { keys, children })) => {
                let (mut above, last) = bounds;
                for (number, child) in children.into_iter().enumerate() {
                    let end = keys.get(number).map(|key| &page[key.clone()]).or(last);
                    self.below(child, (above, end), levels - 1, walk, visit);
                    above = end;
                }
            }
        }
    }

    /// Visits the rows of all that looks like a leaf, except in the pages with the numbers `known`.
    fn loose(&self, known: &BTreeSet<u64>, visit: Visit<'_>) {
        let known: BTreeMap<u64, u64> = known.iter().filter_map(|page| extent(*page)).collect();
        for number in 1..self.0.len().unwrap_or(0) / PAGE {
            let at = number * PAGE;
            let before = known.range(..=at).next_back();
            if before.is_some_and(|(start, size)| at - start < *size) {
                continue;
            }
            let Some(head) = self.read(at, PAGE as usize) else { continue };
            let Some((Node::Leaf { rows }, end)) = parse(&head) else { continue };
            // A large page starts at a multiple of its size.
            let size = (end as u64).div_ceil(PAGE).next_power_of_two();
            let place = ((number - 1) % (BEFORE + REGION)).checked_sub(BEFORE);
            if place.is_some_and(|place| place % size == 0) {
                if let Some(page) = self.read(at, end) {
                    visit_leaf(at, &page, rows, visit);
                }
            }
        }
    }

    /// Reads a page, unless its checksum is wrong.
    fn node(&self, link: Link) -> Option<(u64, Vec<u8>, Node)> {
        let (at, size) = extent(link.number)?;
        let page = self.read(at, usize::try_from(size).ok()?)?;
        let (node, end) = parse(&page)?;
        let is_right = XxHash3_128::oneshot(page.get(..end)?) == link.checksum;
        is_right.then_some((at, page, node))
    }
}

fn visit_leaf(at: u64, page: &[u8], rows: Vec<(Range<usize>, Range<usize>)>, visit: Visit<'_>) {
    for (key, value) in rows {
        let at = at + value.start as u64;
        visit(&page[key], &page[value], at);
    }
}

/// Where the page with this number starts, and its size.
fn extent(number: u64) -> Option<(u64, u64)> {
    // 5 bits for the size, as a power of 2; 19 free ones; 20 for the region; 20 for the place in it.
    let size = PAGE.checked_shl((number >> 59) as u32)?;
    let region = (number >> 20) & 0xF_FFFF;
    let place = (number & 0xF_FFFF).checked_mul(size)?;
    Some((PAGE + region * (BEFORE + REGION) * PAGE + BEFORE * PAGE + place, size))
}

/// The number of a commit, and the tree with its tables.
fn commit(slot: &[u8]) -> Option<(u64, Link)> {
    let is_right =
        XxHash3_128::oneshot(&slot[..112]) == u128::from_le_bytes(*slot[112..].first_chunk()?);
    let has_root = slot[1] != 0;
    let number = u64::from_le_bytes(*slot[104..].first_chunk()?);
    Some((number, link(&slot[8..])?)).filter(|_| is_right && has_root)
}

fn root_of_table(definition: &[u8]) -> Option<Link> {
    let has_root = *definition.get(9)? != 0;
    link(&definition[10..]).filter(|_| has_root)
}

fn link(bytes: &[u8]) -> Option<Link> {
    let number = u64::from_le_bytes(*bytes.first_chunk()?);
    let checksum = u128::from_le_bytes(*bytes.get(8..)?.first_chunk()?);
    Some(Link { number, checksum })
}

/// Finds the parts of a page by its start, and where the last one ends. That may be beyond `page`.
fn parse(page: &[u8]) -> Option<(Node, usize)> {
    let count = usize::from(u16::from_le_bytes(*page.get(2..)?.first_chunk()?));
    // Parts follow each other. The table at `ends` has their ends, as 4 bytes each.
    let parts = |ends: usize, mut start: usize| {
        let mut parts = Vec::with_capacity(count);
        for number in 0..count {
            let end = u32::from_le_bytes(*page.get(ends + 4 * number..)?.first_chunk()?) as usize;
            parts.push((start <= end).then_some(start..end)?);
            start = end;
        }
        Some((parts, start))
    };
    match page.first()? {
        1 => {
            let (keys, end) = parts(4, 4 + 8 * count)?;
            let (values, end) = parts(4 + 4 * count, end)?;
            Some((Node::Leaf { rows: keys.into_iter().zip(values).collect() }, end))
        }
        2 => {
            let children = count + 1;
            let (keys, end) = parts(8 + 24 * children, 8 + 24 * children + 4 * count)?;
            let child = |number: usize| {
                let checksum = *page.get(8 + 16 * number..)?.first_chunk()?;
                let page = *page.get(8 + 16 * children + 8 * number..)?.first_chunk()?;
                Some(Link {
                    number: u64::from_le_bytes(page),
                    checksum: u128::from_le_bytes(checksum),
                })
            };
            let children = (0..children).map(child).collect::<Option<Vec<Link>>>()?;
            Some((Node::Branch { keys, children }, end))
        }
        _ => None,
    }
}
