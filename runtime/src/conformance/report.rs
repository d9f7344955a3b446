use std::fmt;

use super::Check;

/// The results of a [`Suite`](super::Suite) for one host.
///
/// [`Suite::verify`](super::Suite::verify) panics with its `Display` text.
#[derive(Clone, Debug)]
pub struct Report {
    host: &'static str,
    verdicts: Vec<(Check, Verdict)>,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The requirement holds.
    Passed,
    /// The requirement does not hold, for this reason.
    Failed(String),
    /// The check does not apply to this runtime. The host gave the reason.
    NotApplicable(String),
}

impl Report {
    pub(super) const fn new(host: &'static str, verdicts: Vec<(Check, Verdict)>) -> Self {
        Self { host, verdicts }
    }

    /// Returns whether no check failed.
    pub fn conforms(&self) -> bool {
        self.failed().next().is_none()
    }

    /// Returns all checks with their results, in the order they ran.
    pub fn verdicts(&self) -> impl Iterator<Item = (Check, &Verdict)> {
        self.verdicts.iter().map(|(check, verdict)| (*check, verdict))
    }

    /// Returns the result of the check called `name`, or `None` if it was not selected.
    pub fn verdict(&self, name: &str) -> Option<&Verdict> {
        self.verdicts().find(|(check, _)| check.name() == name).map(|(_, verdict)| verdict)
    }

    /// Returns the checks that passed.
    pub fn passed(&self) -> impl Iterator<Item = Check> {
        self.verdicts().filter(|(_, verdict)| **verdict == Verdict::Passed).map(|(check, _)| check)
    }

    /// Returns the checks that failed, with their reasons.
    pub fn failed(&self) -> impl Iterator<Item = (Check, &str)> {
        self.verdicts().filter_map(|(check, verdict)| match verdict {
            Verdict::Failed(reason) => Some((check, reason.as_str())),
            Verdict::Passed | Verdict::NotApplicable(_) => None,
        })
    }

    /// Returns the checks that don't apply to this runtime, with the host's reasons.
    pub fn not_applicable(&self) -> impl Iterator<Item = (Check, &str)> {
        self.verdicts().filter_map(|(check, verdict)| match verdict {
            Verdict::NotApplicable(reason) => Some((check, reason.as_str())),
            Verdict::Passed | Verdict::Failed(_) => None,
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "conformance of {}: {} passed, {} failed, {} not applicable",
            self.host,
            self.passed().count(),
            self.failed().count(),
            self.not_applicable().count(),
        )?;

        for (check, reason) in self.failed() {
            write!(f, "\n  {} FAILED", check.name())?;
            write!(f, "\n    must hold: {}", check.contract())?;
            write!(f, "\n    but: {}", reason.replace('\n', "\n      "))?;
        }
        for (check, reason) in self.not_applicable() {
            write!(f, "\n  {} is not applicable: {reason}", check.name())?;
        }
        Ok(())
    }
}
