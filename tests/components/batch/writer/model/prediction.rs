//! The model. It tracks single items, and forms a batch only when its call begins.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use mtaio_test::ms;

use super::super::{HOUR, MINUTE, Reply, SECOND};
use super::plan::Plan;

/// The counts of a `FlushError`: pending and discarded.
pub(super) type Missing = Option<(usize, u64)>;

/// The result of a `try_put` or a `write`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Outcome {
    Accepted,
    Full,
    Closed,
    Stored,
    Invalid,
    TimedOut { was_sent: bool },
    Stopped { was_sent: bool },
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Offer(u32),
    WriteTimesOut(u32),
    Flush(usize),
    FlushTimesOut(usize),
    Close,
    Deadline,
}

#[derive(Clone, Copy, Default)]
enum Stage {
    #[default]
    Idle,
    Calling {
        began: Duration,
        ends: Duration,
        reply: Reply,
    },
    BackingOff {
        failed: Duration,
        delay: Duration,
    },
}

#[derive(Default)]
pub(super) struct Model {
    now: Duration,
    stage: Stage,
    pending: Vec<u32>,
    /// The writes that wait for room.
    offered: VecDeque<u32>,
    /// The newest puts, which share the time of the first one.
    group: Vec<u32>,
    /// When each item's wait for a full batch began.
    since: Vec<Duration>,
    /// The items of the running call, or of the one to retry.
    batch: Vec<u32>,
    last_sent: Option<u32>,
    /// The newest item that a write or a flush has asked for.
    last_hurried: Option<u32>,
    /// Each flush that is waiting, with its newest item.
    flushing: Vec<(usize, u32)>,
    lost_puts: u64,
    has_overflowed: bool,

    next_backoff: Duration,
    has_restarted_backoff: bool,
    /// Whether a write or a flush, or the shutdown, has begun since the last retry did.
    is_hurried: bool,
    is_backoff_ended: bool,
    retry_time: Duration,
    paused_until: Duration,
    call_time: Option<Duration>,

    size: usize,
    suspects: Vec<u32>,
    is_unblocking: bool,
    /// How many more refused calls a shutdown may discard whole.
    skips: u8,
    run: usize,
    run_began: Option<Duration>,
    /// The start and the length of the backoff after a discard.
    run_backoff: Option<(Duration, Duration)>,

    pub(super) outcomes: Vec<Option<(Duration, Outcome)>>,
    pub(super) flushes: Vec<Option<(Duration, Missing)>>,
    pub(super) shutdown: Option<(Duration, Missing)>,
    pub(super) calls: Vec<(Duration, Vec<u32>)>,
    pub(super) discards: Vec<Vec<u32>>,
    pub(super) failed: u64,
}

/// The callers.
impl Model {
    pub(super) fn run(plan: &Plan) -> Self {
        let mut model = Self {
            since: plan.items.iter().map(|item| item.at).collect(),
            next_backoff: plan.first_backoff,
            size: plan.max_size,
            outcomes: vec![None; plan.items.len()],
            flushes: vec![None; plan.flushes.len()],
            ..Self::default()
        };

        let mut events = vec![(plan.closed, Event::Close), (plan.deadline, Event::Deadline)];
        for (planned, item) in plan.items.iter().zip(0..) {
            events.push((planned.at, Event::Offer(item)));
            events.extend(planned.limit.map(|it| (planned.at + it, Event::WriteTimesOut(item))));
        }
        for (index, flush) in plan.flushes.iter().enumerate() {
            events.push((flush.at, Event::Flush(index)));
            events.push((flush.at + flush.limit, Event::FlushTimesOut(index)));
        }
        events.sort();

        for (at, event) in events {
            model.advance(plan, at);
            match event {
                Event::Offer(item) if plan.is_write(item) => model.write(plan, item),
                Event::Offer(item) => model.try_put(plan, item),
                Event::WriteTimesOut(item) => model.time_out_write(plan, item),
                Event::Flush(index) => model.flush(index),
                Event::FlushTimesOut(index) => model.time_out_flush(index),
                Event::Close => model.close(plan),
                Event::Deadline => model.stop(plan),
            }
        }
        model
    }

    fn try_put(&mut self, plan: &Plan, item: u32) {
        if self.is_closed(plan) {
            return self.report(item, Outcome::Closed);
        }
        if self.is_full(plan) {
            self.has_overflowed = true;
            return self.report(item, Outcome::Full);
        }

        self.group.push(item);
        if self.group.len() > plan.max_size || plan.weight(&self.group) > plan.max_weight {
            self.group = vec![item];
        }
        self.since[item as usize] = plan.item(self.group[0]).at;
        self.pending.push(item);
        self.report(item, Outcome::Accepted);
    }

    fn write(&mut self, plan: &Plan, item: u32) {
        if self.is_closed(plan) {
            return self.report(item, Outcome::Stopped { was_sent: false });
        }
        self.offered.push_back(item);
        self.accept_writes(plan);
    }

    fn accept_writes(&mut self, plan: &Plan) {
        while !self.is_full(plan) && !self.offered.is_empty() {
            self.pending.extend(self.offered.pop_front());
            self.group.clear();
            self.hurry();
        }
    }

    fn time_out_write(&mut self, plan: &Plan, item: u32) {
        let was_sent = self.pending.contains(&item) && self.was_sent(item);
        self.report(item, Outcome::TimedOut { was_sent });
        self.offered.retain(|offered| *offered != item);
        if self.pending.contains(&item) && !was_sent {
            self.pending.retain(|pending| *pending != item);
            self.release(plan);
        }
    }

    fn flush(&mut self, index: usize) {
        if let Some(&newest) = self.pending.last() {
            self.flushing.push((index, newest));
            self.hurry();
        } else {
            self.flushes[index] = Some((self.now, self.missing(0)));
        }
    }

    fn time_out_flush(&mut self, index: usize) {
        if let Some(place) = self.flushing.iter().position(|(waiting, _)| *waiting == index) {
            let (_, newest) = self.flushing.remove(place);
            let pending = self.pending.iter().filter(|item| **item <= newest).count();
            self.flushes[index] = Some((self.now, self.missing(pending)));
        }
    }

    fn close(&mut self, plan: &Plan) {
        self.is_backoff_ended = true;
        for item in mem::take(&mut self.offered) {
            self.report(item, Outcome::Stopped { was_sent: false });
        }

        let Stage::Calling { began, ends, .. } = self.stage else { return };
        let Some(usual) = self.call_time else { return };
        let third = (plan.deadline - self.now) / 3;
        let replaced = self.now + third;
        let hangs = self.now - began >= (10 * usual).max(10 * SECOND);
        let is_retried =
            plan.max_retry_time.is_none_or(|it| self.retry_time + replaced - began < it);
        if hangs && is_retried && usual < 2 * third && replaced < ends {
            self.stage = Stage::Calling { began, ends: replaced, reply: Reply::Down };
        }
    }

    fn hurry(&mut self) {
        self.last_hurried = self.pending.last().copied();
        self.is_hurried = true;
    }

    /// Gives a caller its result, unless it already has one.
    fn report(&mut self, item: u32, outcome: Outcome) {
        self.outcomes[item as usize].get_or_insert((self.now, outcome));
    }

    fn missing(&self, pending: usize) -> Missing {
        Some((pending, self.lost_puts)).filter(|missing| *missing != (0, 0))
    }

    fn was_sent(&self, item: u32) -> bool {
        Some(item) <= self.last_sent
    }

    fn is_abandoned(&self, plan: &Plan, item: u32) -> bool {
        plan.is_write(item) && self.outcomes[item as usize].is_some()
    }

    fn is_closed(&self, plan: &Plan) -> bool {
        self.now >= plan.closed
    }

    fn is_full(&self, plan: &Plan) -> bool {
        self.pending.len() >= plan.max_pending
            || plan.weight(&self.pending) >= plan.max_pending_weight
    }

    fn is_awaited(&self, plan: &Plan) -> bool {
        let has_write = self.pending.iter().any(|item| self.outcomes[*item as usize].is_none());
        has_write || !self.flushing.is_empty() || self.is_full(plan) || self.is_closed(plan)
    }

    fn is_filled_by_try_put(&self, plan: &Plan) -> bool {
        !self.is_closed(plan) && self.pending.iter().any(|item| !plan.is_write(*item))
    }

    fn is_overflowing(&self, plan: &Plan) -> bool {
        let is_half_full = 2 * self.pending.len() >= plan.max_pending
            || 2 * plan.weight(&self.pending) >= plan.max_pending_weight;
        is_half_full && self.is_filled_by_try_put(plan)
    }
}

/// The task.
impl Model {
    /// Does everything that happens before `end`.
    fn advance(&mut self, plan: &Plan, end: Duration) {
        while self.shutdown.is_none() {
            let next = match self.stage {
                Stage::Calling { ends, .. } => Some(ends),
                _ => self.due(plan).filter(|due| !self.is_closed(plan) || *due < plan.deadline),
            };
            if next.is_none() && self.is_closed(plan) {
                self.stop(plan);
            }
            let Some(next) = next.filter(|next| *next < end) else { break };

            self.now = next;
            match self.stage {
                Stage::Calling { began, reply, .. } => self.end_call(plan, next - began, reply),
                _ => self.begin_call(plan),
            }
        }
        self.now = end;
    }

    fn due(&self, plan: &Plan) -> Option<Duration> {
        let oldest = *self.pending.first()?;
        let is_urgent = self.pending.len() >= plan.max_size
            || plan.weight(&self.pending) >= plan.max_weight
            || self.is_full(plan)
            || self.is_closed(plan)
            || Some(oldest) <= self.last_hurried.max(self.last_sent);
        let filled = (!is_urgent).then(|| self.since[oldest as usize] + plan.max_delay);

        let planned = plan.item(oldest);
        let halfway = match planned.limit {
            None => Duration::MAX,
            Some(_) if self.is_abandoned(plan, oldest) => self.now,
            Some(limit) => planned.at + limit / 2,
        };
        let after_run = self.end_of_run_backoff(plan).map(|end| end.min(halfway));
        let times = [filled, after_run, self.retry_due(plan), Some(self.paused_until)];
        Some(times.into_iter().flatten().fold(self.now, Duration::max))
    }

    fn retry_due(&self, plan: &Plan) -> Option<Duration> {
        let Stage::BackingOff { failed, mut delay } = self.stage else { return None };
        if self.is_hurried {
            delay = delay.min(plan.first_backoff);
        }
        if self.is_closed(plan) {
            let fitted = ((plan.deadline - failed) / 2).max(ms(100));
            delay = if self.is_backoff_ended { Duration::ZERO } else { delay.min(fitted) };
        }

        if self.is_hurried || self.is_closed(plan) {
            return Some(failed + delay);
        }
        let jitter = delay.min((self.paused_until - failed) / 2);
        Some((failed + delay).max(self.paused_until + jitter))
    }

    fn end_of_run_backoff(&self, plan: &Plan) -> Option<Duration> {
        let (began, delay) = self.run_backoff?;
        let delay = if self.is_awaited(plan) { delay.min(plan.first_backoff) } else { delay };
        Some((began + delay).min(self.end_of_run_backoffs(plan)))
    }

    fn end_of_run_backoffs(&self, plan: &Plan) -> Duration {
        let ends = [
            self.is_overflowing(plan).then_some(self.now),
            self.run_began.filter(|_| self.is_awaited(plan)).map(|began| began + 30 * SECOND),
            self.is_closed(plan).then(|| plan.closed + (plan.deadline - plan.closed) / 2),
        ];
        ends.into_iter().flatten().fold(self.since[self.pending[0] as usize] + HOUR, Duration::min)
    }

    /// Returns the most items that are discarded together.
    fn part(&self, plan: &Plan) -> usize {
        if self.is_overflowing(plan) { (self.run / 16).clamp(1, plan.max_size) } else { 1 }
    }

    fn begin_call(&mut self, plan: &Plan) {
        if let Stage::BackingOff { failed, delay } = self.stage {
            self.retry_time += self.now.min(failed + delay).saturating_sub(self.paused_until);
            self.is_hurried = false;
            self.is_backoff_ended = false;
        }
        if self.batch.is_empty() {
            self.form_batch(plan);
        }

        let (latency, reply) = plan.reply(self.calls.len(), &self.batch);
        let reply = if latency > plan.timeout { Reply::Down } else { reply };
        let ends = self.now + latency.min(plan.timeout);
        self.stage = Stage::Calling { began: self.now, ends, reply };
        self.calls.push((self.now, self.batch.clone()));
    }

    fn form_batch(&mut self, plan: &Plan) {
        let is_early = self.end_of_run_backoff(plan).is_some_and(|end| self.now < end);
        if self.run_backoff.take_if(|_| !is_early).is_some()
            && self.now >= self.end_of_run_backoffs(plan)
        {
            self.size = self.part(plan);
        }

        let candidates = if self.suspects.is_empty() { &self.pending } else { &self.suspects };
        self.batch =
            candidates.iter().copied().take(if is_early { 1 } else { self.size }).collect();
        while self.batch.len() > 1 && plan.weight(&self.batch) > plan.max_weight {
            self.batch.pop();
        }

        self.last_sent = self.last_sent.max(self.batch.last().copied());
        if self.group.first().is_some_and(|item| self.was_sent(*item)) {
            self.group.clear();
        }
    }

    fn end_call(&mut self, plan: &Plan, took: Duration, reply: Reply) {
        let has_overflowed = mem::take(&mut self.has_overflowed);
        self.stage = Stage::Idle;
        self.failed += u64::from(reply != Reply::Stored);
        match reply {
            Reply::Stored => return self.succeed(plan, took),
            Reply::Invalid => return self.refuse(plan, took),
            Reply::RetryAfter(pause) => self.fail(plan, took, pause, None),
            Reply::Down | Reply::GiveUp | Reply::Panic => {
                self.fail(plan, took, Duration::ZERO, Some(has_overflowed));
            }
        }

        let pending = self.pending.iter().copied();
        let abandoned = Vec::from_iter(pending.take_while(|item| self.is_abandoned(plan, *item)));
        if !abandoned.is_empty() {
            self.batch = abandoned;
            self.discard(plan, |_| Outcome::TimedOut { was_sent: true });
        }
    }

    fn succeed(&mut self, plan: &Plan, took: Duration) {
        self.call_time = Some(took.max(self.call_time.unwrap_or_default() * 7 / 8));
        self.next_backoff = plan.first_backoff;
        self.retry_time = Duration::ZERO;
        self.run = 0;
        self.run_began = None;
        self.run_backoff = None;
        if self.size == plan.max_size && self.suspects.is_empty() {
            self.skips = 8;
        }

        self.suspects.retain(|item| !self.batch.contains(item));
        if self.suspects.is_empty() {
            self.is_unblocking = false;
            self.size = (2 * self.size).min(plan.max_size);
        }
        self.end_batch(plan, |_| Outcome::Stored);
    }

    fn refuse(&mut self, plan: &Plan, took: Duration) {
        self.retry_time = Duration::ZERO;
        let has_write = self.batch.iter().any(|item| plan.is_write(*item));
        let later_calls = (self.pending.len() - self.batch.len()).div_ceil(plan.max_size) as u32;
        let needed = (later_calls + 1) * took.min(self.call_time.unwrap_or_default());
        let is_late = self.is_closed(plan) && later_calls > 0 && self.now + needed >= plan.deadline;
        let is_skipped = is_late && self.batch.len() > 1 && !has_write && self.skips > 0;
        if is_skipped || self.run_backoff.is_some() {
            self.skips -= u8::from(is_skipped);
            return self.discard(plan, |_| Outcome::TimedOut { was_sent: true });
        }

        if plan.max_retry_time != Some(Duration::ZERO) {
            if self.batch.len() > if has_write { 1 } else { self.part(plan) } {
                return self.halve();
            }

            self.run += self.batch.len();
            let delays_others = self.pending.len() > self.batch.len();
            self.run_began = delays_others.then(|| self.run_began.unwrap_or(self.now));
            if self.run >= 3 {
                self.run_backoff = Some((self.now, self.draw_backoff(plan)));
            }
        }

        let is_alone = self.batch.len() == 1;
        let outcome =
            if is_alone { Outcome::Invalid } else { Outcome::TimedOut { was_sent: true } };
        self.discard(plan, |_| outcome);
    }

    /// `has_overflowed` is `None` after a `RetryAfter`, which never starts a search.
    fn fail(&mut self, plan: &Plan, took: Duration, pause: Duration, has_overflowed: Option<bool>) {
        let delay = self.draw_backoff(plan);
        self.paused_until = self.now + pause;
        if pause <= delay {
            self.retry_time += took;
        }
        if plan.max_retry_time.is_some_and(|max| self.retry_time >= max) {
            self.retry_time = Duration::ZERO;
            return self.discard(plan, |_| Outcome::TimedOut { was_sent: true });
        }

        self.stage = Stage::BackingOff { failed: self.now, delay };
        let is_stuck = plan.max_retry_time.is_none() && self.retry_time >= 10 * MINUTE;
        let Some(has_overflowed) = has_overflowed else { return };
        let is_ending = self.is_closed(plan) && self.now + 30 * SECOND >= plan.deadline;
        let is_losing_items = is_ending || (has_overflowed && self.is_filled_by_try_put(plan));
        if (is_stuck || self.is_unblocking) && is_losing_items {
            self.is_backoff_ended |= is_ending;
            if self.batch.len() > 1 {
                self.is_unblocking = true;
                self.halve();
            } else if is_ending {
                self.retry_time = Duration::ZERO;
                self.discard(plan, |_| Outcome::TimedOut { was_sent: true });
            } else if !plan.is_write(self.batch[0]) {
                self.discard(plan, |_| Outcome::Accepted);
            }
        }
    }

    fn draw_backoff(&mut self, plan: &Plan) -> Duration {
        if self.is_closed(plan) && !mem::replace(&mut self.has_restarted_backoff, true) {
            self.next_backoff = plan.first_backoff;
        }
        let next = (2 * self.next_backoff).min(8 * plan.first_backoff);
        mem::replace(&mut self.next_backoff, next)
    }

    fn halve(&mut self) {
        self.suspects = mem::take(&mut self.batch);
        self.size = self.suspects.len().div_ceil(2);
    }

    fn discard(&mut self, plan: &Plan, outcome: impl Fn(u32) -> Outcome) {
        self.discards.push(self.batch.clone());
        self.lost_puts += self.batch.iter().filter(|item| !plan.is_write(**item)).count() as u64;
        self.size = plan.max_size;
        self.suspects.clear();
        self.is_unblocking = false;

        if self.batch.last().copied() == self.last_sent || plan.max_retry_time.is_some() {
            self.retry_time = Duration::ZERO;
        }
        self.end_batch(plan, outcome);
    }

    fn end_batch(&mut self, plan: &Plan, outcome: impl Fn(u32) -> Outcome) {
        self.pending.drain(..self.batch.len());
        for item in mem::take(&mut self.batch) {
            self.report(item, outcome(item));
        }
        self.release(plan);
    }

    fn release(&mut self, plan: &Plan) {
        let oldest = self.pending.first().copied().unwrap_or(u32::MAX);
        for (index, newest) in mem::take(&mut self.flushing) {
            if newest < oldest {
                self.flushes[index] = Some((self.now, self.missing(0)));
            } else {
                self.flushing.push((index, newest));
            }
        }

        self.is_hurried &= Some(oldest) <= self.last_hurried;
        self.accept_writes(plan);
    }

    fn stop(&mut self, plan: &Plan) {
        if !self.pending.is_empty() {
            let last_sent = self.last_sent;
            self.batch.clone_from(&self.pending);
            self.discard(plan, |item| Outcome::Stopped { was_sent: Some(item) <= last_sent });
        }
        self.shutdown = self.shutdown.or(Some((self.now, self.missing(0))));
    }
}
