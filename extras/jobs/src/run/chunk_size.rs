//! How many items to send in a call that is retried until it succeeds.
//!
//! A store may cancel a call that takes too long, as PostgreSQL does after `statement_timeout`. The
//! same call would then fail forever. No error identifies that case, so any failure shrinks the next call.

/// A failure of a call this small is not put down to its size.
const MIN: usize = 16;

pub(super) struct ChunkSize {
    current: usize,
    max: usize,
}

impl ChunkSize {
    pub(super) const fn up_to(max: usize) -> Self {
        Self { current: max, max }
    }

    pub(super) const fn get(&self) -> usize {
        self.current
    }

    /// Records a call with `len` items. The size grows slowly, so that few calls exceed a lasting limit.
    pub(super) fn record(&mut self, len: usize, has_succeeded: bool) {
        if !has_succeeded && len > MIN {
            self.current = (len / 4).max(MIN);
        } else if has_succeeded && len >= self.current {
            self.current = (self.current + self.current / 8).min(self.max);
        }
    }
}
