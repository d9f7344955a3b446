//! Calls to a queue that are no longer polled hold up no other call, on any store.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use mtaio_jobs::JobQueue;
use mtaio_jobs::store::JobStore;
use mtaio_runtime::{DynRuntime, RuntimeExt};
use mtaio_test::ms;
use mtaio_test::unpolled::Sweep;

pub(crate) async fn sweep_jobs(rt: &DynRuntime, store: Arc<dyn JobStore>, patience: Duration) {
    let queues = Cell::new(0);
    let queue = async || {
        let name = format!("unpolled-{}", queues.replace(queues.get() + 1));
        JobQueue::<u32>::builder(name).build(rt, Arc::clone(&store)).expect("valid settings")
    };
    let with_a_job = async || {
        let queue = queue().await;
        queue.push(&1).id("job").await.expect("`push` should succeed");
        queue
    };
    let ending_soon = async || {
        let queue = with_a_job().await;
        let operator = queue.clone();
        let delay = rt.sleep(ms(20));
        let task = rt.spawn(async move {
            delay.await;
            operator.cancel("job").await
        });
        (queue, task)
    };

    Sweep::new(rt, patience)
        .with("JobQueue::push", queue, async |it| it.push(&1).await)
        .with("JobQueue::counts", queue, async |it| it.counts().await)
        .with("JobQueue::status", with_a_job, async |it| it.status("job").await)
        .with("JobQueue::cancel", with_a_job, async |it| it.cancel("job").await)
        .with("JobQueue::wait", ending_soon, async |(it, _)| it.wait("job").await)
        .run()
        .await;
}
