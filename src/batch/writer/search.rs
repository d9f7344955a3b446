//! Finds the invalid items of a refused batch, by halving it. Each call has the oldest items.
//!
//! A *run* is the items that were discarded since the last success. It looks the same whether they
//! are invalid or the sink is broken, so the only choice is how fast to discard:
//!
//! 1. A refused call is halved, and an item that is refused alone is discarded.
//! 2. From the third item of a run on, a backoff follows each discard. That keeps the items if the
//!    sink refuses everything for a while.
//! 3. The backoffs end once items are old, or a caller has waited for long. Otherwise, a long run
//!    of invalid items would take hours. The items then go singly, since a caller loses only time.
//! 4. While `try_put` is about to lose new items, there are no backoffs, and whole parts go.
//! 5. During a backoff, the oldest item goes alone if it is a `write` that has used half of its
//!    time. Its refusal is no part of the run, and the backoff continues. So writes don't wait for
//!    each other's backoffs, and no more items are called invalid than without this rule.
//!
//! If such a `write` restarted the backoff, a client with a short limit would never learn that its
//! item is invalid.
//!
//! The writer never sends a later item to test the sink. That would tell a run of invalid items
//! from a wrong schema, but silently change the order.

use std::time::Duration;

use mtaio_runtime::Instant;

/// From this length of a run on, each discard is followed by a backoff.
const SUSPICIOUS_RUN: usize = 3;

/// How long a run's backoffs may delay a caller. It is also the last part of a shutdown, in which
/// the writer stops waiting for an outage to end, and searches for an item that blocks it.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(30);

/// How long a run's backoffs may delay an item that nobody waits for.
const MAX_AGE: Duration = Duration::from_hours(1);

/// An overflowing writer discards parts of up to the run's length divided by this.
const PARTS_PER_RUN: usize = 16;

/// How many refused calls a shutdown may discard whole, after a success that no search has limited.
/// Beyond that, the sink may refuse every large call, and only a search writes anything.
const MAX_SKIPS: u8 = 8;

/// The conditions that make a backoff costly.
#[derive(Clone, Copy)]
pub(super) struct Pressure {
    /// The writer is half full, and has an item from `try_put`, so it may soon reject items.
    pub(super) is_overflowing: bool,
    /// A put, a write, a flush or a shutdown is waiting.
    pub(super) is_awaited: bool,
    /// When a shutdown has used half of its time.
    pub(super) shutdown_halfway: Option<Instant>,
    /// When the oldest item has used half of its time, if it belongs to a `write`.
    pub(super) write_halfway: Option<Instant>,
    /// When the oldest item was put.
    pub(super) oldest: Instant,
}

pub(super) struct Search {
    max_size: usize,
    first_delay: Duration,
    /// The most items in the next call.
    size: usize,
    /// The number of oldest items that have failed together, and haven't ended yet.
    suspects: usize,
    /// Whether the suspects have blocked the writer, with an error that isn't invalid.
    is_unblocking: bool,
    /// Whether a part of the suspects was written, which shows that the sink is up.
    has_written_part: bool,
    /// How many more searches a shutdown may skip.
    skips: u8,
    /// The length of the run.
    run: usize,
    /// When the run began to delay other items.
    delaying_since: Option<Instant>,
    /// The start and the length of the backoff after a discard.
    backoff: Option<(Instant, Duration)>,
}

impl Search {
    pub(super) const fn new(max_size: usize, first_delay: Duration) -> Self {
        Self {
            max_size,
            first_delay,
            size: max_size,
            suspects: 0,
            is_unblocking: false,
            has_written_part: false,
            skips: 0,
            run: 0,
            delaying_since: None,
            backoff: None,
        }
    }

    pub(super) const fn is_backing_off(&self) -> bool {
        self.backoff.is_some()
    }

    pub(super) const fn is_unblocking(&self) -> bool {
        self.is_unblocking
    }

    pub(super) const fn has_suspects(&self) -> bool {
        self.suspects > 0
    }

    pub(super) const fn has_written_part(&self) -> bool {
        self.has_written_part
    }

    /// Returns when the next call is due, if a backoff follows a discard.
    pub(super) fn due(&self, pressure: Pressure) -> Option<Instant> {
        let end = self.end_of_backoff(pressure)?;
        Some(pressure.write_halfway.map_or(end, |halfway| halfway.min(end)))
    }

    fn end_of_backoff(&self, pressure: Pressure) -> Option<Instant> {
        let (began, delay) = self.backoff.filter(|_| !pressure.is_overflowing)?;
        let delay = if pressure.is_awaited { delay.min(self.first_delay) } else { delay };
        Some((began + delay).min(self.end_of_backoffs(pressure)))
    }

    /// Returns when the writer stops backing off for this run.
    fn end_of_backoffs(&self, pressure: Pressure) -> Instant {
        let awaited_since = self.delaying_since.filter(|_| pressure.is_awaited);
        let ends = [awaited_since.map(|since| since + MAX_WAIT), pressure.shutdown_halfway];
        ends.into_iter().flatten().fold(pressure.oldest + MAX_AGE, Instant::min)
    }

    /// Returns the most items that are discarded together.
    fn part(&self, pressure: Pressure) -> usize {
        if pressure.is_overflowing { (self.run / PARTS_PER_RUN).clamp(1, self.max_size) } else { 1 }
    }

    /// Begins a call that is no retry, and returns its most items.
    pub(super) fn begin_call(&mut self, now: Instant, pressure: Pressure) -> usize {
        if self.end_of_backoff(pressure).is_some_and(|end| now < end) {
            // This call is for a `write` that can't wait any longer.
            return 1;
        }

        let is_in_run = self.backoff.take().is_some();
        if is_in_run && (pressure.is_overflowing || now >= self.end_of_backoffs(pressure)) {
            self.size = self.part(pressure);
        }
        if self.suspects == 0 { self.size } else { self.size.min(self.suspects) }
    }

    /// Ends the run. Once no suspect is left, the calls grow again.
    pub(super) fn succeed(&mut self, items: usize) {
        self.run = 0;
        self.delaying_since = None;
        self.backoff = None;
        if self.size == self.max_size && self.suspects == 0 {
            self.skips = MAX_SKIPS;
        }

        self.suspects = self.suspects.saturating_sub(items);
        self.has_written_part = self.suspects > 0;
        if self.suspects == 0 {
            self.is_unblocking = false;
            self.size = self.size.saturating_mul(2).min(self.max_size);
        }
    }

    /// Returns whether a refused call may be discarded whole, to save the time of its search.
    pub(super) const fn try_skip(&mut self) -> bool {
        let may_skip = self.skips > 0;
        self.skips = self.skips.saturating_sub(1);
        may_skip
    }

    /// Halves a refused call, unless its items are to be discarded. Returns whether it did.
    pub(super) fn halve(&mut self, items: usize, pressure: Pressure) -> bool {
        let is_divisible = items > self.part(pressure);
        if is_divisible {
            self.suspect(items);
        }
        is_divisible
    }

    /// Halves a call that keeps failing with an error that isn't invalid.
    pub(super) const fn halve_to_unblock(&mut self, items: usize) {
        self.suspect(items);
        self.is_unblocking = true;
    }

    /// Halves a call that has failed.
    pub(super) const fn suspect(&mut self, items: usize) {
        self.suspects = items;
        self.size = items.div_ceil(2);
    }

    /// Adds refused items to the run, and returns whether a backoff must follow their discard.
    pub(super) fn extend_run(&mut self, now: Instant, items: usize, has_later_items: bool) -> bool {
        self.run = self.run.saturating_add(items);
        self.delaying_since = has_later_items.then(|| self.delaying_since.unwrap_or(now));
        self.run >= SUSPICIOUS_RUN
    }

    pub(super) const fn back_off(&mut self, now: Instant, delay: Duration) {
        self.backoff = Some((now, delay));
    }

    /// Starts over with a full batch after a discard. Otherwise, a sink that refuses calls to limit
    /// their rate would keep getting single items, and each refusal would cost one.
    pub(super) const fn restart(&mut self) {
        self.size = self.max_size;
        self.suspects = 0;
        self.has_written_part = false;
        self.is_unblocking = false;
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    const CALM: Pressure = Pressure {
        is_overflowing: false,
        is_awaited: false,
        shutdown_halfway: None,
        write_halfway: None,
        oldest: at(0),
    };
    const AWAITED: Pressure = Pressure { is_awaited: true, ..CALM };
    const OVERFLOWING: Pressure = Pressure { is_overflowing: true, ..CALM };

    const fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    const fn closing(halfway: u64) -> Pressure {
        Pressure { shutdown_halfway: Some(at(halfway)), ..AWAITED }
    }

    /// Returns the sizes of the calls that end 16 items, in batches of 8.
    fn calls(is_refused: fn(Range<usize>) -> bool) -> Vec<usize> {
        let mut search = Search::new(8, SECOND);
        let mut sizes = Vec::new();
        let mut oldest = 0;

        while oldest < 16 {
            let size = search.begin_call(at(0), CALM).min(16 - oldest);
            sizes.push(size);
            if !is_refused(oldest..oldest + size) {
                search.succeed(size);
            } else if search.halve(size, CALM) {
                continue;
            } else {
                search.restart();
            }
            oldest += size;
        }
        sizes
    }

    /// Returns a search whose run began at 0 s, and that backs off for 20 s from `discarded`.
    fn backing_off(run: usize, discarded: u64) -> Search {
        let mut search = Search::new(100, SECOND);
        search.extend_run(at(0), run, true);
        search.back_off(at(discarded), 20 * SECOND);
        search
    }

    #[test]
    fn a_refused_call_is_halved_and_a_discard_is_followed_by_a_full_batch() {
        assert_eq!(calls(|_| false), [8, 8]);
        assert_eq!(calls(|call| call.contains(&0)), [8, 4, 2, 1, 8, 7]);
        assert_eq!(calls(|call| call.contains(&7)), [8, 4, 4, 2, 2, 1, 1, 8]);
        assert_eq!(calls(|call| call.len() > 4), [8, 4, 4, 8, 4, 4]);
    }

    #[test]
    fn backoffs_begin_with_the_third_item_of_a_run() {
        let mut search = Search::new(100, SECOND);
        for _ in 0..2 {
            let backoffs = [1; 4].map(|items| search.extend_run(at(0), items, true));
            assert_eq!(backoffs, [false, false, true, true]);
            search.succeed(1);
        }
    }

    #[test]
    fn pressure_shortens_a_backoff_or_ends_it_and_then_items_go_in_parts() {
        for (case, pressure, discarded, due, size) in [
            ("nobody waits", CALM, 100, Some(120), 100),
            ("the items become an hour old", CALM, 3_590, Some(3_600), 1),
            ("a caller waits", AWAITED, 10, Some(11), 100),
            ("a caller waits after 30 s", AWAITED, 100, Some(30), 1),
            ("early in a shutdown", closing(15), 10, Some(11), 100),
            ("late in a shutdown", closing(5), 10, Some(5), 1),
            ("`try_put` is about to fail", OVERFLOWING, 10, None, 4),
        ] {
            let mut search = backing_off(64, discarded);
            assert_eq!(search.due(pressure), due.map(at), "{case}");

            let now = at(due.unwrap_or(0).max(discarded));
            assert_eq!(search.begin_call(now, pressure), size, "{case}");
            assert_eq!(search.due(CALM), None, "{case}");
        }
    }

    #[test]
    fn a_write_that_has_used_half_of_its_time_goes_alone_and_only_a_success_ends_the_backoff() {
        let halfway = |seconds| Pressure { write_halfway: Some(at(seconds)), ..AWAITED };
        let mut search = backing_off(3, 10);
        assert_eq!(search.due(halfway(12)), Some(at(11)));
        assert_eq!(search.due(halfway(10)), Some(at(10)));

        assert_eq!(search.begin_call(at(10), halfway(10)), 1);
        assert_eq!(search.due(AWAITED), Some(at(11)));
        search.succeed(1);
        assert_eq!(search.due(AWAITED), None);
    }

    #[test]
    fn a_run_that_delayed_no_item_uses_up_no_time_of_a_later_caller() {
        let mut search = backing_off(3, 100);
        search.extend_run(at(100), 1, false);
        assert_eq!(search.due(AWAITED), Some(at(101)));
        assert_eq!(search.due(closing(100)), Some(at(100)));
    }

    #[test]
    fn only_an_overflowing_writer_discards_a_part_of_up_to_a_sixteenth_of_the_run() {
        for (run, pressure, largest_part) in [
            (1_000, CALM, 1),
            (1_000, AWAITED, 1),
            (0, OVERFLOWING, 1),
            (31, OVERFLOWING, 1),
            (32, OVERFLOWING, 2),
            (1_000, OVERFLOWING, 62),
            (usize::MAX, OVERFLOWING, 100),
        ] {
            assert!(!backing_off(run, 0).halve(largest_part, pressure), "a run of {run}");
            assert!(backing_off(run, 0).halve(largest_part + 1, pressure), "a run of {run}");
        }
    }

    #[test]
    fn unblocking_lasts_until_all_suspects_are_written_or_one_is_discarded() {
        for (written, is_unblocking) in [(&[][..], true), (&[4], true), (&[4, 4], false)] {
            let mut search = Search::new(8, SECOND);
            search.halve_to_unblock(8);
            for items in written {
                search.succeed(*items);
            }
            assert_eq!(search.is_unblocking(), is_unblocking, "after {written:?}");

            search.restart();
            assert!(!search.is_unblocking());
        }
    }
}
