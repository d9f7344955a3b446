use crate::Replay;

/// The result of shrinking.
pub(crate) struct Shrunk {
    pub(crate) replay: Replay,
    /// The number of deviations before shrinking.
    pub(crate) before: usize,
    /// The number of runs that shrinking took.
    pub(crate) runs: u64,
}

/// Limits on shrinking: the number of runs, and the total polls and deviations across all runs. A run may draw many
/// random numbers in a single poll, and each is a deviation.
const MOST_RUNS: u64 = 2_000;
pub(crate) const MOST_POLLS: u64 = 3_000_000;

/// Removes deviations from a failing `replay` as long as it still fails in the same way. `fails`
/// runs a replay. It returns the number of polls and, if the run failed, the deviations that were
/// made in it.
///
/// It tries to remove halves, then quarters, and so on down to single deviations. This is delta debugging, from Zeller
/// and Hildebrandt, "Simplifying and isolating failure-inducing input", IEEE TSE 2002, without the step that tests
/// subsets.
pub(crate) fn shrink(
    replay: Replay,
    fails: impl FnMut(&Replay) -> (u64, Option<Replay>),
) -> Shrunk {
    let before = replay.len();
    let mut search = Search { shortest: replay, runs: 0, work: 0, fails };
    let mut size = before;
    while size > 0 {
        let Some(removed) = search.pass(size) else { break };
        // Keep retrying single deviations until a pass removes none.
        size = if size == 1 { usize::from(removed) } else { size / 2 };
    }
    Shrunk { replay: search.shortest, before, runs: search.runs }
}

struct Search<F> {
    shortest: Replay,
    runs: u64,
    /// The total number of polls and deviations so far.
    work: u64,
    fails: F,
}

impl<F: FnMut(&Replay) -> (u64, Option<Replay>)> Search<F> {
    /// Tries to remove each group of `size` neighbouring deviations. Returns whether any was
    /// removed, or `None` at the limit.
    fn pass(&mut self, size: usize) -> Option<bool> {
        let before = self.shortest.len();
        // Work backwards, because later choices depend on earlier ones.
        let mut end = before;
        while end > 0 {
            if self.runs >= MOST_RUNS || self.work >= MOST_POLLS {
                return None;
            }
            let begin = end.saturating_sub(size);
            let length = self.shortest.len();
            self.attempt(&self.shortest.without(begin..end));
            if self.shortest.len() == length {
                self.attempt(&self.shortest.cut(begin..end));
            }
            end = begin.min(self.shortest.len());
        }
        Some(self.shortest.len() < before)
    }

    fn attempt(&mut self, candidate: &Replay) {
        let (polls, made) = (self.fails)(candidate);
        self.runs += 1;
        self.work += polls + candidate.len() as u64;
        // A run that fails earlier makes fewer choices. Remove the unused deviations too.
        if let Some(made) = made.filter(|made| made.len() < self.shortest.len()) {
            self.shortest = made;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shrinking_stops_at_its_limit() {
        let all: Vec<String> = (0..100).map(|index| format!("s{index}=1")).collect();
        let shrunk =
            shrink(all.join(",").parse().expect("valid replay"), |_| (MOST_POLLS / 4, None));
        assert_eq!((shrunk.replay.len(), shrunk.runs), (100, 4));
    }

    /// A run that draws 30,000 random numbers in one poll is replayed a hundred times rather than 2,000 times.
    #[test]
    fn deviations_count_as_work() {
        let all: Vec<String> = (0..30_000).map(|index| format!("e{index}=1")).collect();
        let shrunk = shrink(all.join(",").parse().expect("valid replay"), |_| (1, None));
        assert!((50..=250).contains(&shrunk.runs), "{} runs", shrunk.runs);
    }
}
