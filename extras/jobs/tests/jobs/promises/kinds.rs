//! Two kinds of job for `Jobs`. They have the same values and the same handler, but are separate queues.

use std::borrow::Borrow;

use mtaio_jobs::JobKind;
use serde::{Deserialize, Serialize};

use super::generator::Task;

/// The first kind is also the name of a lone `JobQueue`, and of the schedule.
pub(super) const KINDS: [&str; 2] = [Task::NAME, Other::NAME];

impl JobKind for Task {
    const NAME: &str = "task";
}

#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Other(pub(super) Task);

impl JobKind for Other {
    const NAME: &str = "other";
}

impl Borrow<Task> for Other {
    fn borrow(&self) -> &Task {
        &self.0
    }
}
