//! The names of the queues in which schedules keep their state.
//!
//! They are stored, so they must not change. PostgreSQL's `jobs` view matches the same patterns.

#[derive(Clone, Copy)]
pub(crate) enum InternalQueue {
    Registration,
    Runs,
}

impl InternalQueue {
    #[cfg(feature = "schedule")]
    pub(crate) fn name(self, queue: &str, schedule: &str) -> String {
        format!("{queue}{}{schedule})", self.infix())
    }

    /// Returns whether this is the name of an internal queue.
    pub(crate) fn matches(name: &str) -> bool {
        name.ends_with(')')
            && [Self::Registration, Self::Runs].iter().any(|queue| name.contains(queue.infix()))
    }

    const fn infix(self) -> &'static str {
        match self {
            Self::Registration => " (schedule ",
            Self::Runs => " (runs of ",
        }
    }
}
