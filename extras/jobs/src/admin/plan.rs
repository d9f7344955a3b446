//! What a bulk action does.

use std::sync::{Arc, Mutex};

use futures_util::future::try_join_all;

use super::filters::{Filters, describe};
use super::json::bulk_action_name;
use super::reply::Failure;
use crate::queue::Shared;
use crate::select::{Action, Progress};
use crate::store::StoreError;
use crate::sync::lock;

pub(super) struct Plan {
    pub(super) name: &'static str,
    /// The request's parameters, for the log.
    pub(super) filter: String,
    main: (Action, Filters),
    /// The jobs that are made due as well.
    backoffs: Option<Filters>,
}

/// Why a plan was not carried out to its end.
#[derive(Debug, thiserror::Error)]
pub(super) enum Halt {
    #[error("{found} jobs match, expected at most the {counted} that were counted")]
    TooMany { found: usize, counted: usize },
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Plan {
    pub(super) fn parse(action: Action, query: &str) -> Result<Self, Failure> {
        let main = (action, Filters::parse_for(action, query)?);
        Ok(Self { name: bulk_action_name(action), filter: describe(query), main, backoffs: None })
    }

    pub(super) fn parse_repair(query: &str) -> Result<Self, Failure> {
        let [dead, backoffs] = Filters::parse_repair(query)?;
        let main = (Action::Retry, dead);
        Ok(Self { name: "repair", filter: describe(query), main, backoffs: Some(backoffs) })
    }

    pub(super) fn check(&self, queue: &Arc<Shared>) -> Result<(), StoreError> {
        let (action, filters) = self.main.clone();
        filters.on(queue).check(action)
    }

    /// Runs the parts concurrently, so that they are spread over the same time, and reports the sum
    /// of their progress.
    pub(super) async fn run(
        self,
        queue: &Arc<Shared>,
        report: impl Fn(Progress) + Sync,
    ) -> Result<(), Halt> {
        let mut parts = vec![self.main];
        parts.extend(self.backoffs.map(|filters| (Action::RunNow, filters)));

        let all = Mutex::new(vec![None; parts.len()]);
        let update = &|index: usize, progress| {
            lock(&all)[index] = Some(progress);
            let sum = lock(&all).iter().flatten().copied().reduce(add);
            report(sum.unwrap_or(progress));
        };
        let runs = parts.into_iter().enumerate().map(|(index, (action, filters))| async move {
            let counted = filters.counted;
            let selection = filters.on(queue);
            let prepared = selection.prepare(action).await?;

            let found = prepared.ids.len();
            if let Some(counted) = counted.filter(|counted| found > *counted) {
                return Err(Halt::TooMany { found, counted });
            }
            Ok(prepared.apply(|progress| update(index, progress)).await?)
        });
        try_join_all(runs).await.map(drop)
    }
}

const fn add(a: Progress, b: Progress) -> Progress {
    Progress { total: a.total + b.total, done: a.done + b.done, changed: a.changed + b.changed }
}
