//! The random settings, callers and replies of one simulation.

use std::time::Duration;

use mtaio::Runtime;
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::super::Reply;
use crate::queue::below;

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) max_size: usize,
    pub(super) max_weight: usize,
    pub(super) max_pending: usize,
    pub(super) max_pending_weight: usize,
    pub(super) max_delay: Duration,
    pub(super) timeout: Duration,
    pub(super) first_backoff: Duration,
    pub(super) max_retry_time: Option<Duration>,
    /// In the order of their times. The writer gets the index.
    pub(super) items: Vec<Item>,
    /// The latency and the reply of the calls, repeated as needed.
    script: Vec<(Duration, Reply)>,
    pub(super) flushes: Vec<Flush>,
    pub(super) closed: Duration,
    pub(super) deadline: Duration,
}

#[derive(Debug)]
pub(super) struct Item {
    pub(super) at: Duration,
    /// The limit of its `write`, or `None` for a `try_put`.
    pub(super) limit: Option<Duration>,
    weight: usize,
    /// The reply to a call with this item that would otherwise succeed.
    reply: Reply,
}

#[derive(Debug)]
pub(super) struct Flush {
    pub(super) at: Duration,
    pub(super) limit: Duration,
}

impl Plan {
    pub(super) fn random(rt: &Sim) -> Self {
        // The slower plans reach the rules that need seconds, minutes or an hour.
        let scale = [1, 30, 1_000][below(rt, 3)];
        let time =
            |max: u64| ms(1) + Duration::from_nanos(rt.entropy() % (max * scale * 1_000_000));
        let one_in = |chances| below(rt, chances) == 0;
        let sometimes = |limit| if one_in(2) { 1 + below(rt, limit) } else { usize::MAX };

        let writes = [1, 3, 20, usize::MAX][below(rt, 4)];
        let bad = [3, 15, usize::MAX][below(rt, 3)];
        let item = |_| Item {
            at: time(10_000),
            limit: one_in(writes).then(|| time(3_000)),
            weight: below(rt, 6),
            reply: match one_in(bad) {
                true if one_in(10) => Reply::GiveUp,
                true => Reply::Invalid,
                false => Reply::Stored,
            },
        };
        let mut items = Vec::from_iter((0..70).map(item));
        items.sort_by_key(|item| item.at);

        let failures = [4, 7, 20][below(rt, 3)];
        let slowest = [10, 200][below(rt, 2)];
        let false_outage = [0, 0, 12, 23][below(rt, 4)];
        let call = |index| {
            let reply = match below(rt, failures) {
                _ if index < false_outage => Reply::Invalid,
                0 => [Reply::Invalid, Reply::GiveUp, Reply::Down, Reply::Down][below(rt, 4)],
                1 => Reply::Down,
                2 => Reply::RetryAfter(time(800)),
                _ => Reply::Stored,
            };
            (time(if one_in(12) { 2_000 } else { slowest }), reply)
        };

        let closed = 5_000 * ms(scale) + time(6_000);
        Self {
            max_size: 1 + below(rt, 8),
            max_weight: sometimes(15),
            max_pending: 1 + below(rt, 20),
            max_pending_weight: sometimes(40),
            max_delay: time(1_500),
            timeout: 150 * ms(scale) + time(1_000),
            first_backoff: time([60, 600][below(rt, 2)]),
            max_retry_time: [None, None, Some(Duration::ZERO), Some(time(1_500))][below(rt, 4)],
            items,
            script: (0..23).map(call).collect(),
            flushes: (0..6).map(|_| Flush { at: time(11_000), limit: time(2_000) }).collect(),
            closed,
            deadline: closed + time(2_500),
        }
    }

    pub(super) fn item(&self, item: u32) -> &Item {
        &self.items[item as usize]
    }

    pub(super) fn is_write(&self, item: u32) -> bool {
        self.item(item).limit.is_some()
    }

    pub(super) fn weight<'a>(&self, items: impl IntoIterator<Item = &'a u32>) -> usize {
        items.into_iter().map(|item| self.item(*item).weight).sum()
    }

    /// Returns the latency and the reply of the call with this index.
    pub(super) fn reply(&self, call: usize, items: &[u32]) -> (Duration, Reply) {
        let (latency, scripted) = self.script[call % self.script.len()];
        let mut replies = [scripted].into_iter().chain(items.iter().map(|it| self.item(*it).reply));
        (latency, replies.find(|reply| *reply != Reply::Stored).unwrap_or(Reply::Stored))
    }
}
