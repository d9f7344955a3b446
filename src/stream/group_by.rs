use std::collections::HashMap;
use std::hash::Hash;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use futures_util::stream::{Fuse, StreamExt as _};
use futures_util::task::AtomicWaker;
use mtaio_runtime::__private::RandomKeys;
use mtaio_runtime::Coop;
use pin_project_lite::pin_project;

use crate::config::{ConfigError, check};
use crate::macros::debug_shows;
use crate::queue::{Queue, TryGetError};
use crate::sync::Shrink;

pin_project! {
    /// The stream returned by [`StreamExt::group_by`](super::StreamExt::group_by). Its items are [`Group`]s.
    ///
    /// This stream reads the source, so groups receive items only while it is polled.
    ///
    /// # Cancel safety
    ///
    /// Dropping a future that waits for the next group loses nothing. If the stream is dropped, each group ends after
    /// yielding the items it has already received. If an item was waiting for room in its group, that item is lost.
    #[must_use = "streams do nothing unless polled"]
    pub struct GroupBy<S: Stream, K, KeyOf> {
        #[pin]
        source: Fuse<S>,
        key_of: KeyOf,
        capacity: usize,
        groups: Groups<K, S::Item>,
        // An item whose group has no room.
        waiting: Option<(K, S::Item)>,
        coop: Coop,
    }
}

struct Groups<K, T> {
    /// Each key's channel, numbered in order of creation. Groups own their channels, so dropping a group frees its
    /// channel.
    channels: HashMap<K, (u64, Weak<Channel<T>>), RandomKeys>,
    next: u64,
    /// Woken when a group makes room or is dropped. Each group has a clone.
    task: Arc<TaskWaker>,
}

const MAX_DROPPED: usize = 64;

/// The items of one key, in order. See [`StreamExt::group_by`](super::StreamExt::group_by).
///
/// The group ends when the source ends. Dropping the group discards its unread items, and the next item with the same
/// key starts a new group.
#[must_use = "a group that is dropped drops its items"]
pub struct Group<K, T> {
    key: K,
    channel: Arc<Channel<T>>,
    /// Dropped after the channel.
    writer: Writer,
    coop: Coop,
}

/// Wakes the task that reads the source when dropped.
struct Writer(Arc<TaskWaker>);

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.wake();
    }
}

/// Unwind safe, because a panicking waker doesn't affect the others.
type TaskWaker = AssertUnwindSafe<AtomicWaker>;

impl<S: Stream, K, KeyOf> GroupBy<S, K, KeyOf> {
    pub(super) fn new(source: S, key_of: KeyOf, capacity: usize) -> Result<Self, ConfigError> {
        check(capacity > 0, "capacity", capacity, "1 or more")?;
        let task = Arc::new(AssertUnwindSafe(AtomicWaker::new()));
        let groups = Groups { channels: HashMap::default(), next: 0, task };
        let source = source.fuse();
        let coop = Coop::new();
        Ok(Self { source, key_of, capacity, groups, waiting: None, coop })
    }
}

impl<S, K, KeyOf> Stream for GroupBy<S, K, KeyOf>
where
    S: Stream,
    K: Hash + Eq + Clone,
    KeyOf: FnMut(&S::Item) -> K,
{
    type Item = Group<K, S::Item>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut this = self.project();
        let mut is_registered = false;
        loop {
            let (key, item) = match this.waiting.take() {
                Some(waiting) => waiting,
                None => {
                    ready!(this.coop.poll_proceed(cx));
                    let Some(item) = ready!(this.source.as_mut().poll_next(cx)) else {
                        this.groups.end();
                        return Poll::Ready(None);
                    };
                    this.coop.next();
                    ((this.key_of)(&item), item)
                }
            };
            match this.groups.put(&key, item, *this.capacity) {
                Ok(None) => {}
                Ok(group) => return Poll::Ready(group),
                Err(item) => {
                    *this.waiting = Some((key, item));
                    if is_registered {
                        return Poll::Pending;
                    }
                    // Room may have become available before we register, so try again.
                    this.groups.task.register(cx.waker());
                    is_registered = true;
                }
            }
        }
    }
}

impl<K: Hash + Eq + Clone, T> Groups<K, T> {
    /// Puts an item into its group. Returns the group if it is new, or the item if there is no room.
    fn put(&mut self, key: &K, item: T, capacity: usize) -> Result<Option<Group<K, T>>, T> {
        self.remove_dropped();
        if let Some(channel) = self.channels.get(key).and_then(|(_, channel)| channel.upgrade()) {
            if channel.items.len() >= capacity {
                return Err(item);
            }
            channel.put(item);
            return Ok(None);
        }
        let channel = Arc::new(Channel::new());
        channel.put(item);
        self.next += 1;
        self.channels.insert(key.clone(), (self.next, Arc::downgrade(&channel)));
        let writer = Writer(Arc::clone(&self.task));
        Ok(Some(Group { key: key.clone(), channel, writer, coop: Coop::new() }))
    }

    /// Removes dropped groups once they make up half of the table. This takes amortized constant time.
    fn remove_dropped(&mut self) {
        let groups = Arc::strong_count(&self.task) - 1;
        if self.channels.len() > MAX_DROPPED + 2 * groups {
            self.channels.retain(|_, (_, channel)| channel.strong_count() > 0);
            self.channels.shrink_after_peak();
        }
    }
}

impl<K, T> Groups<K, T> {
    fn end(&mut self) {
        let mut channels: Vec<_> = self.channels.drain().map(|(_, channel)| channel).collect();
        // Sort for determinism, since `HashMap` iteration order differs between runs.
        channels.sort_unstable_by_key(|(number, _)| *number);
        for channel in channels.iter().filter_map(|(_, channel)| channel.upgrade()) {
            channel.items.close();
            channel.reader.wake();
        }
    }
}

impl<K, T> Drop for Groups<K, T> {
    fn drop(&mut self) {
        self.end();
    }
}

impl<K, T> Group<K, T> {
    /// Returns the key of all items in this group.
    pub const fn key(&self) -> &K {
        &self.key
    }

    /// Returns the number of unread items.
    pub fn waiting(&self) -> usize {
        self.channel.items.len()
    }
}

impl<K, T> Stream for Group<K, T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        ready!(self.coop.poll_proceed(cx));
        let Channel { items, reader } = &*self.channel;
        let taken = items.try_get().or_else(|_| {
            // Check again after registering, in case an item arrived in between.
            reader.register(cx.waker());
            items.try_get()
        });
        if matches!(taken, Err(TryGetError::Empty)) {
            return Poll::Pending;
        }
        self.writer.0.wake();
        self.coop.next();
        Poll::Ready(taken.ok())
    }
}

// No field is structurally pinned.
impl<K, T> Unpin for Group<K, T> {}

/// The unread items of a group. The queue is closed after the last one.
struct Channel<T> {
    items: Queue<T>,
    reader: TaskWaker,
}

impl<T> Channel<T> {
    fn new() -> Self {
        let items = Queue::unbounded().discard_on_drop();
        Self { items, reader: AssertUnwindSafe(AtomicWaker::new()) }
    }

    fn put(&self, item: T) {
        // This can't fail, because the queue is unbounded and only `GroupBy` closes it.
        drop(self.items.try_put(item));
        self.reader.wake();
    }
}

debug_shows! {
    [K: std::fmt::Debug, T] Group[K, T] { key: key }
    [S: Stream, K, KeyOf] GroupBy[S, K, KeyOf] { capacity: capacity, groups: groups.channels.len() }
}
