/// A queue of slots from the oldest to the newest, as a circular list. Queues share one array of links.
#[derive(Default)]
pub(super) struct Queue {
    first: u32,
    /// The weight of all entries. Each weighs at least 1, so only an empty queue weighs 0.
    pub(super) weight: u64,
}

/// The neighbours of a slot in its queue, and the hash of its key.
#[derive(Clone, Copy)]
pub(super) struct Link {
    pub(super) before: u32,
    pub(super) after: u32,
    pub(super) hash: u32,
}

impl Queue {
    #[inline]
    pub(super) fn first(&self) -> Option<u32> {
        (self.weight > 0).then_some(self.first)
    }

    #[inline]
    pub(super) fn push(&mut self, links: &mut [Link], slot: u32, weight: u64) {
        if self.weight == 0 {
            self.first = slot;
            links[slot as usize].before = slot;
        }
        let last = links[self.first as usize].before;
        join(links, last, slot);
        join(links, slot, self.first);
        self.weight += weight;
    }

    #[inline]
    pub(super) fn remove(&mut self, links: &mut [Link], slot: u32, weight: u64) {
        let Link { before, after, .. } = links[slot as usize];
        join(links, before, after);
        if self.first == slot {
            self.first = after;
        }
        self.weight -= weight;
    }

    /// Makes `slot` the newest.
    #[inline(always)]
    pub(super) fn renew(&mut self, links: &mut [Link], slot: u32) {
        if self.first == slot {
            self.first = links[slot as usize].after;
        } else {
            self.remove(links, slot, 0);
            self.push(links, slot, 0);
        }
    }

    /// Points the neighbours of `slot` at its new number, `to`.
    pub(super) fn renumber(&mut self, links: &mut [Link], slot: u32, to: u32) {
        let Link { before, after, .. } = links[slot as usize];
        links[before as usize].after = to;
        links[after as usize].before = to;
        if self.first == slot {
            self.first = to;
        }
    }
}

#[inline]
fn join(links: &mut [Link], one: u32, next: u32) {
    links[one as usize].after = next;
    links[next as usize].before = one;
}
