//! Workers whose attempts a test carries out by hand.

use futures_channel::{mpsc, oneshot};
use futures_util::StreamExt;
use mtaio::{RuntimeExt, Task};
use mtaio_jobs::{Job, JobQueue};

use super::Setup;

pub(super) struct Attempts {
    started: mpsc::UnboundedReceiver<(Job<u32>, End)>,
    _workers: Task<()>,
}

pub(super) type End = oneshot::Sender<anyhow::Result<()>>;

impl Attempts {
    pub(super) fn start(setup: &Setup<'_>, queue: &JobQueue<u32>) -> Self {
        let (queue, (sender, started)) = (queue.clone(), mpsc::unbounded());
        let workers = setup.rt.spawn(async move {
            let run = queue.run(2, async |job: Job<u32>| {
                let (end, outcome) = oneshot::channel();
                sender.unbounded_send((job, end)).expect("the receiver should be alive");
                outcome.await?
            });
            drop(run.await);
        });
        Self { started, _workers: workers }
    }

    pub(super) async fn next(&mut self) -> (Job<u32>, End) {
        self.started.next().await.expect("a job should start")
    }

    /// Lets the next attempts succeed, and returns their jobs' values.
    pub(super) async fn succeed(&mut self, count: usize) -> Vec<u32> {
        let mut values = Vec::new();
        for _ in 0..count {
            let (job, end) = self.next().await;
            values.push(*job);
            end.send(Ok(())).expect("the receiver should be alive");
        }
        values
    }
}

pub(super) fn fail(end: End, error: anyhow::Error) {
    end.send(Err(error)).expect("the receiver should be alive");
}
