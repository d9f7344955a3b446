use std::time::Duration;

use mtaio_runtime::Instant;

/// Decides how many items a run asks its [`Source`](crate::pipeline::Source) for.
///
/// The pipeline's free capacity is an upper bound, but a slow first stage may leave most of it unused, and items queued
/// in front of that stage would be unavailable to other consumers. The window therefore starts at one item. It doubles
/// if the pipeline consumes a batch at least as fast as it was fetched, and halves otherwise.
pub(super) struct FetchWindow {
    size: usize,
    last: Option<Fetch>,
}

struct Fetch {
    items: usize,
    /// If the pipeline asks for more items by this time, it is keeping up.
    due: Instant,
}

const MAX_SIZE: usize = 256;

/// Delays shorter than this are treated as noise, however fast the source is.
const MIN_PATIENCE: Duration = Duration::from_millis(1);

impl FetchWindow {
    pub(super) const fn new() -> Self {
        Self { size: 1, last: None }
    }

    /// The size of the next batch, for a pipeline that has accepted the last one and has room for `room` more items.
    pub(super) fn next(&mut self, room: usize, now: Instant) -> usize {
        match self.last.take() {
            Some(last) if now > last.due => self.size = (self.size / 2).max(1),
            Some(last) => self.size = self.size.max(2 * last.items).min(MAX_SIZE),
            None => {}
        }
        self.size.min(room).max(1)
    }

    pub(super) fn fetched(&mut self, items: usize, began: Instant, now: Instant) {
        let patience = now.saturating_duration_since(began).max(MIN_PATIENCE);
        self.last = Some(Fetch { items, due: now.saturating_add(patience) });
    }
}
