use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use redb::StorageBackend;
use twox_hash::XxHash3_128;

use crate::store::fields::Fields;
use crate::store::table::{Keys, LAST_QUEUE_KEY, Table};

/// Reads the intact pages of a damaged file, to recover its jobs.
///
/// redb can't read past a corrupt page, but its [format] is documented: a header holds the roots of the last two
/// commits, and each branch page holds the checksums of its children.
///
/// [format]: https://github.com/cberner/redb/blob/master/docs/design.md
pub(super) struct Pages {
    file: Box<dyn StorageBackend>,
    /// One of [`REGION_HEADER_PAGES`].
    region_header_pages: u64,
}

const PAGE: u64 = 4096;

/// After the header page, the file consists of regions, each with header pages and data pages.
/// redb creates files without header pages, but files of earlier releases have them.
const REGION_HEADER_PAGES: [u64; 2] = [0, 130];
const REGION_DATA_PAGES: u64 = 1 << 20;

/// Where the file header stores the page size and the two region sizes.
const LAYOUT: Range<usize> = 12..24;
/// The two commit slots in the file header.
const SLOTS: [Range<usize>; 2] = [64..192, 192..320];

// Offsets in a commit slot.
const SLOT_HAS_ROOT: usize = 1;
const SLOT_ROOT: usize = 8;
const SLOT_TRANSACTION: usize = 104;
const SLOT_CHECKSUM: usize = 112;

// Offsets in a table definition.
const TABLE_HAS_ROOT: usize = 9;
const TABLE_ROOT: usize = 10;

// A page starts with its type. The number of keys is at `KEY_COUNT`.
const LEAF: u8 = 1;
const BRANCH: u8 = 2;
const KEY_COUNT: usize = 2;
const LEAF_HEADER: usize = 4;
const BRANCH_HEADER: usize = 8;

// The sizes of fields.
const OFFSET_SIZE: usize = size_of::<u32>();
const PAGE_NUMBER_SIZE: usize = size_of::<u64>();
const CHECKSUM_SIZE: usize = size_of::<u128>();

/// The name of the table that holds all rows.
const ROWS: &[u8] = b"jobs";

/// No valid tree is this deep.
const MAX_DEPTH: u32 = 40;

/// A page number with the checksum that the page should have.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Link {
    number: u64,
    checksum: u128,
}

/// A parsed page. Keys and values are byte ranges within it.
enum Node {
    Leaf { rows: LeafRows },
    Branch { keys: Vec<Range<usize>>, children: Vec<Link> },
}

/// The key and the value of each row in a leaf.
type LeafRows = Vec<(Range<usize>, Range<usize>)>;

/// Receives a row's key, its value, and the value's offset in the file.
type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8], u64);

/// Where a row was found.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    LastCommit,
    OlderCommit,
    /// A page that no readable page links to, so its checksum is unknown. It may be live or stale.
    OrphanPage,
}

/// A key range with an exclusive start and an inclusive end. `None` means unbounded.
type Bounds<Key> = (Option<Key>, Option<Key>);

/// The unreadable key ranges of a tree, in ascending order.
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

/// The pages and gaps found while reading a tree.
#[derive(Default)]
struct Walk {
    /// The numbers of all its pages, including damaged ones.
    seen: BTreeSet<u64>,
    gaps: Gaps,
}

impl Pages {
    pub(super) fn new(file: Box<dyn StorageBackend>) -> Self {
        let mut pages = Self { file, region_header_pages: 0 };
        let stored = pages.read(LAYOUT.start as u64, LAYOUT.len());
        let stored = REGION_HEADER_PAGES.into_iter().find(|count| Some(layout(*count)) == stored);
        pages.region_header_pages = stored.unwrap_or_else(|| pages.infer_region_header_pages());
        pages
    }

    /// Finds the layout of a file whose header is lost. Links only lead to pages with matching
    /// checksums in the right layout.
    fn infer_region_header_pages(&mut self) -> u64 {
        let [without, with] = REGION_HEADER_PAGES;
        let [roots_without, roots_with] = REGION_HEADER_PAGES.map(|count| {
            self.region_header_pages = count;
            self.find_roots().len()
        });

        // If no root is left, rely on the fact that a region's header holds no rows. Its first
        // page can look like an empty leaf.
        let is_data = |number| self.leaf(number).is_some_and(|(_, rows)| !rows.is_empty());
        match roots_without.cmp(&roots_with) {
            Ordering::Greater => without,
            Ordering::Equal if (1..=with).any(is_data) => without,
            Ordering::Equal | Ordering::Less => with,
        }
    }

    /// Visits the rows of the last commit, and returns the unreadable ranges. Then it visits rows that may fill those
    /// gaps: from older commits, newest first, and finally from orphan pages.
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
        self.visit_orphans(&seen, &mut |key, value, at| fill(Source::OrphanPage, key, value, at));
        gaps
    }

    /// Reads a byte range of the file.
    pub(super) fn read(&self, at: u64, length: usize) -> Option<Vec<u8>> {
        // Check before allocating, because a corrupt page can claim any length.
        if at.checked_add(length as u64)? > self.file.len().ok()? {
            return None;
        }

        let mut bytes = vec![0; length];
        self.file.read(at, &mut bytes).ok()?;
        Some(bytes)
    }

    /// Returns the roots of the rows table in the last two commits, newest first. `None` stands for a lost root.
    fn commits(&self) -> Vec<Option<Link>> {
        let header = self.read(0, PAGE as usize).unwrap_or_default();
        let slots = SLOTS.map(|slot| header.get(slot).and_then(commit));
        let mut commits: Vec<(u64, Link)> = slots.into_iter().flatten().collect();
        commits.sort_by_key(|(number, _)| Reverse(*number));
        commits.into_iter().map(|(_, tables)| table_root(&self.get(tables, ROWS)?)).collect()
    }

    /// Scans all pages for roots of the rows table, and returns them newest first. This works even if the header is
    /// damaged, and it also finds older commits.
    fn find_roots(&self) -> Vec<Link> {
        let pages = self.file.len().unwrap_or(0) / PAGE;
        let mut found = Vec::new();
        for number in 1..pages {
            let Some((page, rows)) = self.leaf(number) else { continue };
            for (name, table) in rows {
                let root = table_root(&page[table]).filter(|_| &page[name] == ROWS);
                found.extend(root.and_then(|root| Some((self.last_number(root)?, root))));
            }
        }
        found.sort_by_key(|(last, _)| Reverse(*last));
        found.dedup();
        found.into_iter().map(|(_, root)| root).collect()
    }

    /// Reads the page at position `number`, if it looks like a whole leaf.
    fn leaf(&self, number: u64) -> Option<(Vec<u8>, LeafRows)> {
        let page = self.read(number * PAGE, PAGE as usize)?;
        match parse(&page)? {
            (Node::Leaf { rows }, end) if end <= page.len() => Some((page, rows)),
            _ => None,
        }
    }

    /// Returns the sum of all queues' sequence numbers. It grows with every change, so it orders commits.
    fn last_number(&self, root: Link) -> Option<u64> {
        /// The sum is only used for sorting, so a sample of the queues is enough.
        const MAX_QUEUES: u32 = 1_000;
        let queues = Fields(&self.get(root, LAST_QUEUE_KEY)?).number().ok()?;
        let last = |queue| {
            let counters = self.get(root, &Keys::new(queue).table(Table::Counters));
            counters.and_then(|counters| Fields(&counters).number().ok()).unwrap_or(0)
        };
        Some(
            (1..=u32::try_from(queues).ok()?.min(MAX_QUEUES))
                .map(last)
                .fold(0, u64::saturating_add),
        )
    }

    fn get(&self, mut link: Link, key: &[u8]) -> Option<Vec<u8>> {
        for _ in 0..MAX_DEPTH {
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

    /// Visits the readable rows of a tree.
    fn tree(&self, root: Option<Link>, visit: Visit<'_>) -> Walk {
        let mut walk = Walk::default();
        match root {
            Some(root) => self.visit_subtree(root, (None, None), MAX_DEPTH, &mut walk, visit),
            None => walk.gaps.add((None, None)),
        }
        walk
    }

    /// Visits each page at most once and at most `levels` deep, so that a crafted file can't cause a cycle or a blowup.
    fn visit_subtree(
        &self,
        link: Link,
        bounds: Bounds<&[u8]>,
        levels: u32,
        walk: &mut Walk,
        visit: Visit<'_>,
    ) {
        let is_plausible = levels > 0 && walk.seen.insert(link.number);
        match is_plausible.then(|| self.node(link)).flatten() {
            None => walk.gaps.add(bounds),
            Some((at, page, Node::Leaf { rows })) => visit_leaf(at, &page, rows, visit),
            Some((_, page, Node::Branch { keys, children })) => {
                let (mut above, last) = bounds;
                for (number, child) in children.into_iter().enumerate() {
                    let end = keys.get(number).map(|key| &page[key.clone()]).or(last);
                    self.visit_subtree(child, (above, end), levels - 1, walk, visit);
                    above = end;
                }
            }
        }
    }

    /// Visits the rows of every page that looks like a leaf, except for the `known` pages.
    fn visit_orphans(&self, known: &BTreeSet<u64>, visit: Visit<'_>) {
        let known: BTreeMap<u64, u64> =
            known.iter().filter_map(|page| self.extent(*page)).collect();
        for number in 1..self.file.len().unwrap_or(0) / PAGE {
            let at = number * PAGE;
            let before = known.range(..=at).next_back();
            if before.is_some_and(|(start, size)| at - start < *size) {
                continue;
            }
            let Some(head) = self.read(at, PAGE as usize) else { continue };
            let Some((Node::Leaf { rows }, end)) = parse(&head) else { continue };
            // A large page starts at a multiple of its size.
            let size = (end as u64).div_ceil(PAGE).next_power_of_two();
            let place = ((number - 1) % (self.region_header_pages + REGION_DATA_PAGES))
                .checked_sub(self.region_header_pages);
            if place.is_some_and(|place| place % size == 0)
                && let Some(page) = self.read(at, end)
            {
                visit_leaf(at, &page, rows, visit);
            }
        }
    }

    /// Reads a page. Returns `None` if its checksum doesn't match.
    fn node(&self, link: Link) -> Option<(u64, Vec<u8>, Node)> {
        let (at, size) = self.extent(link.number)?;
        let page = self.read(at, usize::try_from(size).ok()?)?;
        let (node, end) = parse(&page)?;
        let is_valid = XxHash3_128::oneshot(page.get(..end)?) == link.checksum;
        is_valid.then_some((at, page, node))
    }

    /// Returns the offset and size of a page.
    fn extent(&self, number: u64) -> Option<(u64, u64)> {
        // From the top: 5 bits for the size as a power of two, 19 unused, 20 for the region, 20 for
        // the index in it.
        const ORDER_SHIFT: u32 = 59;
        const REGION_SHIFT: u32 = 20;
        const MASK: u64 = (1 << REGION_SHIFT) - 1;
        let size = PAGE.checked_shl((number >> ORDER_SHIFT) as u32)?;
        let region = (number >> REGION_SHIFT) & MASK;
        let place = (number & MASK).checked_mul(size)?;

        let region_start = 1 + region * (self.region_header_pages + REGION_DATA_PAGES);
        Some(((region_start + self.region_header_pages) * PAGE + place, size))
    }
}

/// Returns the bytes at [`LAYOUT`] in the file header.
fn layout(region_header_pages: u64) -> Vec<u8> {
    [PAGE, region_header_pages, REGION_DATA_PAGES].map(|size| (size as u32).to_le_bytes()).concat()
}

fn visit_leaf(at: u64, page: &[u8], rows: LeafRows, visit: Visit<'_>) {
    for (key, value) in rows {
        let at = at + value.start as u64;
        visit(&page[key], &page[value], at);
    }
}

/// Parses a commit slot into its transaction id and the root of its table definitions.
fn commit(slot: &[u8]) -> Option<(u64, Link)> {
    let is_valid = XxHash3_128::oneshot(&slot[..SLOT_CHECKSUM])
        == u128::from_le_bytes(*slot[SLOT_CHECKSUM..].first_chunk()?);
    let has_root = slot[SLOT_HAS_ROOT] != 0;
    let number = u64::from_le_bytes(*slot[SLOT_TRANSACTION..].first_chunk()?);
    (is_valid && has_root).then_some((number, link(&slot[SLOT_ROOT..])?))
}

fn table_root(definition: &[u8]) -> Option<Link> {
    let has_root = *definition.get(TABLE_HAS_ROOT)? != 0;
    link(&definition[TABLE_ROOT..]).filter(|_| has_root)
}

fn link(bytes: &[u8]) -> Option<Link> {
    let number = u64::from_le_bytes(*bytes.first_chunk()?);
    let checksum = u128::from_le_bytes(*bytes.get(PAGE_NUMBER_SIZE..)?.first_chunk()?);
    Some(Link { number, checksum })
}

/// Parses the start of a page. Also returns where its content ends, which may be beyond `page`.
fn parse(page: &[u8]) -> Option<(Node, usize)> {
    let count = usize::from(u16::from_le_bytes(*page.get(KEY_COUNT..)?.first_chunk()?));
    // Keys and values are stored back to back. The array at `ends` holds their end offsets.
    let parts = |ends: usize, mut start: usize| {
        let mut parts = Vec::with_capacity(count);
        for number in 0..count {
            let end = u32::from_le_bytes(*page.get(ends + OFFSET_SIZE * number..)?.first_chunk()?)
                as usize;
            parts.push((start <= end).then_some(start..end)?);
            start = end;
        }
        Some((parts, start))
    };
    match *page.first()? {
        LEAF => {
            let (keys, end) = parts(LEAF_HEADER, LEAF_HEADER + 2 * OFFSET_SIZE * count)?;
            let (values, end) = parts(LEAF_HEADER + OFFSET_SIZE * count, end)?;
            Some((Node::Leaf { rows: keys.into_iter().zip(values).collect() }, end))
        }
        BRANCH => {
            let children = count + 1;
            let page_numbers = BRANCH_HEADER + CHECKSUM_SIZE * children;
            let key_ends = page_numbers + PAGE_NUMBER_SIZE * children;
            let (keys, end) = parts(key_ends, key_ends + OFFSET_SIZE * count)?;
            let child = |number: usize| {
                let checksum =
                    *page.get(BRANCH_HEADER + CHECKSUM_SIZE * number..)?.first_chunk()?;
                let page = *page.get(page_numbers + PAGE_NUMBER_SIZE * number..)?.first_chunk()?;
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
