//! The state of one quorum read. It makes no calls: it is fed replies, and says what to do next.
//!
//! A quorum is always a majority. If one of two nodes could confirm a removal, the other would
//! bring the value back once the removing process has exited, and no call would fail.

use super::error::ReplicaError;
use super::read::{Held, Newest};
use crate::cache::Few;
use crate::cache::codec::{Envelope, Opened};

/// A read asks as many nodes as its quorum needs, and one more for each reply that fails.
#[derive(Default)]
pub(super) struct Quorum {
    rules: Rules,
    /// How many nodes to ask, and how many have been asked.
    wanted: usize,
    asked: usize,
    /// How many replies count toward the quorum.
    pub(super) valid: usize,
    pub(super) failures: Vec<ReplicaError>,
    /// The bytes that the nodes have returned, damaged or not.
    pub(super) held: Few<Held>,
    /// The newest entry so far, and the first node that returned it.
    newest: Option<(usize, Opened)>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Rules {
    pub(super) replicas: usize,
    pub(super) needed: usize,
}

pub(super) enum Reply {
    Entry(Opened, Vec<u8>),
    Empty,
    /// Bytes without a valid envelope. They don't count toward the quorum, but get repaired.
    Damaged(Vec<u8>, ReplicaError),
    Failed(ReplicaError),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Ask the key's next node.
    Ask,
    Wait,
    /// No further reply is needed, or the quorum is out of reach.
    Stop,
}

impl Quorum {
    #[inline]
    pub(super) fn new(rules: Rules) -> Self {
        Self { rules, wanted: rules.needed, ..Self::default() }
    }

    #[inline]
    pub(super) fn next_step(&mut self) -> Step {
        let Rules { replicas, needed } = self.rules;
        if self.asked < self.wanted.min(replicas) {
            self.asked += 1;
            return Step::Ask;
        }

        let in_flight = self.asked - self.replies();
        let is_open = self.valid < needed && self.valid + in_flight >= needed;
        if is_open { Step::Wait } else { Step::Stop }
    }

    #[inline]
    pub(super) fn record(&mut self, node: usize, reply: Reply) {
        let (opened, bytes) = match reply {
            Reply::Entry(opened, bytes) => (Some(opened), Some(bytes)),
            Reply::Empty => (None, None),
            Reply::Damaged(bytes, error) => {
                self.held.push((node, Some(bytes)));
                return self.fail(error);
            }
            Reply::Failed(error) => return self.fail(error),
        };
        self.held.push((node, bytes));
        self.valid += 1;

        let version = opened.as_ref().map(|opened| opened.envelope.version);
        if version > self.newest().map(|newest| newest.version) {
            self.newest = opened.map(|opened| (node, opened));
        }
    }

    pub(super) fn newest(&self) -> Option<Envelope> {
        self.newest.as_ref().map(|(_, opened)| opened.envelope)
    }

    /// Moves the newest entry out of `held`.
    #[inline]
    pub(super) fn take_newest(&mut self) -> Option<Newest> {
        let (node, opened) = self.newest.take()?;
        let place = self.held.iter().position(|(by, _)| *by == node)?;
        Some(Newest { opened, bytes: self.held.swap_remove(place).1? })
    }

    fn fail(&mut self, error: ReplicaError) {
        self.failures.push(error);
        self.wanted += 1;
    }

    fn replies(&self) -> usize {
        self.valid + self.failures.len()
    }
}

#[cfg(test)]
mod tests {
    use super::super::error::ReplicaFailure;
    use super::*;
    use crate::cache::codec::{EnvelopeError, Expiry, Kind, Version};

    const MAJORITY: Rules = Rules { replicas: 3, needed: 2 };

    fn version(number: u8) -> Version {
        Version { nanos: number.into(), writer: 1 }
    }

    /// Its only byte is its version.
    fn entry(number: u8) -> Reply {
        let version = version(number);
        let envelope = Envelope { kind: Kind::Value, schema: 0, version, expires: Expiry::NEVER };
        Reply::Entry(Opened { envelope, stamps: Vec::new(), payload: 0..1 }, vec![number])
    }

    fn error() -> ReplicaError {
        let reason = ReplicaFailure::Value(EnvelopeError::Damaged);
        ReplicaError { node: "node".into(), reason }
    }

    fn failed() -> Reply {
        Reply::Failed(error())
    }

    /// Runs a read whose nodes reply in order. It must wait for all of `replies`, and no more.
    #[track_caller]
    fn run<const N: usize>(mut quorum: Quorum, replies: [Reply; N]) -> Quorum {
        let mut replies = replies.into_iter().enumerate();
        loop {
            match quorum.next_step() {
                Step::Ask => {}
                Step::Wait => {
                    let (node, reply) = replies.next().expect("it waits for another reply");
                    assert!(node < quorum.asked, "it waits for a node that it hasn't asked");
                    quorum.record(node, reply);
                }
                Step::Stop => break,
            }
        }
        assert_eq!(replies.len(), 0, "it stops early");
        quorum
    }

    fn newest(quorum: &mut Quorum) -> Option<u8> {
        quorum.take_newest().map(|newest| newest.bytes[0])
    }

    #[test]
    fn a_quorum_is_asked_concurrently_and_its_newest_entry_wins() {
        let mut quorum = Quorum::new(MAJORITY);
        assert_eq!([(); 3].map(|()| quorum.next_step()), [Step::Ask, Step::Ask, Step::Wait]);

        let mut quorum = run(quorum, [entry(2), entry(1)]);
        assert_eq!((quorum.asked, quorum.valid, newest(&mut quorum)), (2, 2, Some(2)));
        assert_eq!(quorum.held[..], [(1, Some(vec![1]))]);
    }

    #[test]
    fn the_next_node_replaces_a_damaged_reply_which_stays_for_repair() {
        let replies = [Reply::Damaged(vec![9], error()), entry(1), entry(2)];
        let mut quorum = run(Quorum::new(MAJORITY), replies);
        assert_eq!((quorum.valid, quorum.failures.len(), newest(&mut quorum)), (2, 1, Some(2)));
        assert_eq!(quorum.held[..], [(0, Some(vec![9])), (1, Some(vec![1]))]);
    }

    #[test]
    fn a_read_stops_once_its_quorum_is_out_of_reach() {
        let quorum = run(Quorum::new(MAJORITY), [failed(), failed()]);
        assert_eq!((quorum.asked, quorum.valid), (3, 0));
    }

    #[test]
    fn empty_replies_count_toward_the_quorum() {
        let mut quorum = run(Quorum::new(MAJORITY), [Reply::Empty, Reply::Empty]);
        assert_eq!((quorum.asked, quorum.valid, newest(&mut quorum)), (2, 2, None));
    }
}
