//! `Explore::cancel` selects tasks by name, and `job` stands for the jobs of every queue.

use futures::FutureExt;
use mtaio::RuntimeExt;
use mtaio_jobs::{Job, JobQueue, MemoryStore};
use mtaio_sim::{Cancel, Explore, Sim};

use super::world::ms;

/// Asserts that both names cancel some task, and at the same points.
fn assert_same_runs<F>(names: [&'static str; 2], scenario: impl Fn(Sim) -> F)
where
    F: Future<Output = ()>,
{
    let [short, full] = names.map(|name| {
        let explore = Explore::new().seeds(0..2).allow_leaks();
        Sim::explore(explore.cancel(Cancel::AtEveryAwait(name)), &scenario)
    });
    assert_eq!(short, full);
}

#[test]
fn job_selects_the_jobs_of_any_queue() {
    assert_same_runs(["job", "job of `mails`"], async |rt| {
        let queue = JobQueue::<u32>::builder("mails").build(&rt, MemoryStore::new()).unwrap();
        queue.push(&7).await.unwrap();
        let send = move |_: Job<u32>| rt.sleep(ms(5)).map(anyhow::Ok);
        assert_eq!(queue.run(1, send).spawned().until_empty().await.succeeded, 1);
    });
}
