use std::fmt;

/// How many events of a timeline are printed on each side of the crash.
const SHOWN_EVENTS: usize = 8;

/// The timeline's entry for the crash.
pub(super) const CRASH: &str = "the host crashes and restarts";

/// The error of a [`CrashTest`](super::CrashTest). Its message describes each problem, and how to replay it.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub struct CrashFailure {
    /// Each problem, with the first run that had it.
    pub findings: Vec<Finding>,
}

/// A problem, and a run that has it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Finding {
    /// The problem.
    pub problem: Problem,
    /// The seed of the simulation.
    pub seed: u64,
    /// The number of the await at which the host crashed, or `None` if the problem occurs without a crash.
    pub crash_point: Option<u64>,
    /// The attempts, the effects and the crash, in order.
    pub timeline: Vec<String>,
}

/// A problem that a [`CrashTest`](super::CrashTest) can find.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Problem {
    /// The effect with this name happened more than once.
    Repeated(String),
    /// The effect with this name never happened.
    Missing(String),
    /// The job did not succeed, for this reason.
    Unfinished(String),
    /// A cancelled job had the effect with this name, which it doesn't have without a crash.
    Unexpected(String),
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Repeated(name) => write!(
                f,
                "{name:?} happened more than once: do it in a step, and pass the step's idempotency key"
            ),
            Self::Missing(name) => write!(f, "{name:?} never happened"),
            Self::Unexpected(name) => write!(f, "{name:?} happened only because of the crash"),
            Self::Unfinished(reason) => write!(f, "the job did not succeed: {reason}"),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { problem, seed, crash_point, timeline } = self;
        writeln!(f, "{problem}")?;
        let middle = timeline.iter().position(|event| event == CRASH).unwrap_or(SHOWN_EVENTS);
        for (index, event) in timeline.iter().enumerate() {
            match index.abs_diff(middle) {
                0..=SHOWN_EVENTS => writeln!(f, "  {event}")?,
                distance if distance == SHOWN_EVENTS + 1 => writeln!(f, "  ...")?,
                _ => {}
            }
        }
        match crash_point {
            Some(point) => write!(f, "to replay it, add `.replay({seed}, {point})`"),
            None => write!(f, "this happens without a crash, with the seed {seed}"),
        }
    }
}

impl fmt::Display for CrashFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the job is not crash-safe")?;
        self.findings.iter().try_for_each(|finding| write!(f, "\n\n{finding}"))
    }
}
