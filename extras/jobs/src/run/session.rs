//! Starts the keeper of a run or a pipeline, and lets it outlive them.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use mtaio_runtime::{Ambient, RuntimeExt, Task};

use super::keeper::Keeper;
use super::link::Link;
use super::pool::Member;
use super::report::RunReport;
use super::retention::Retention;
use super::until::Until;
use crate::queue::Shared;

/// Keeps a [`Keeper`] running. Dropping it signals that the run has ended.
pub(crate) struct Session {
    pub(super) link: Arc<Link>,
}

impl Session {
    pub(super) fn start(
        shared: &Arc<Shared>,
        until: Until,
        member: Option<Member>,
    ) -> (Arc<Self>, Detached<RunReport>) {
        let link = Arc::new(Link::new(member));
        let keeper = with_retention(Arc::clone(shared), Keeper::new(shared, &link, until), until);
        let name = format!("jobs {}", shared.info.name);
        let spawn = || shared.info.rt.spawn_named(name, keeper);
        let keeper = Ambient::current().without_deadline().enter(spawn);
        (Arc::new(Self { link }), Detached(Some(keeper)))
    }
}

/// Runs the keeper, and removes dead jobs for as long as it works.
async fn with_retention(queue: Arc<Shared>, keeper: Keeper, until: Until) -> RunReport {
    let (mut keeping, mut retention) = (pin!(keeper.run()), Retention::new(&queue));
    let report = match select(keeping.as_mut(), pin!(retention.keep_removing())).await {
        Either::Left((report, _)) => report,
        Either::Right(((), keeping)) => keeping.await,
    };
    // A run that ends by itself may always be over before the first check.
    if until != Until::Stopped {
        retention.remove_due().await;
    }
    report
}

impl Drop for Session {
    fn drop(&mut self) {
        self.link.messages.close();
    }
}

/// A task that keeps running if this is dropped.
pub(super) struct Detached<T: Send + 'static>(pub(super) Option<Task<T>>);

impl<T: Send + 'static> Future for Detached<T> {
    type Output = <Task<T> as Future>::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().map_or(Poll::Pending, |task| task.poll_unpin(cx))
    }
}

impl<T: Send + 'static> Drop for Detached<T> {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Task::detach);
    }
}
