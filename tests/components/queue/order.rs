//! The order of priorities.

use std::cmp::Ordering;

use mtaio::queue::PriorityQueue;

/// By `PartialOrd`, NaN has no order.
#[derive(PartialEq, PartialOrd)]
struct Score(f64);

impl Eq for Score {}

#[expect(clippy::derive_ord_xor_partial_ord, reason = "floats are often ordered so")]
impl Ord for Score {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.total_cmp(&other.0)
    }
}

#[test]
fn priorities_are_compared_by_ord() {
    let queue = PriorityQueue::unbounded();
    for score in [2.0, f64::NAN.copysign(1.0), 1.0, 3.0] {
        assert!(queue.try_put(Score(score), ()).is_ok());
    }
    let order: Vec<_> =
        queue.try_get_batch(4).into_iter().map(|(score, ())| score.0.to_string()).collect();
    assert_eq!(order, ["NaN", "3", "2", "1"]);
}
