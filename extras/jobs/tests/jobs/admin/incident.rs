//! Queues in trouble. The clock has to be virtual.

use std::future::pending;
use std::time::Duration;

use anyhow::bail;
use mtaio::time::Backoff;
use mtaio_jobs::admin::Admin;
use mtaio_jobs::{GiveUp, Job, JobQueue, MemoryStore};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;

use super::stores::UNREACHABLE;
use super::{HOUR, admin_of, queue};

const MINUTE: Duration = Duration::from_mins(1);

/// So many queues that the overview keeps their counts for 50 s.
pub(super) fn many_queues(rt: &Sim) -> Admin {
    let queues = (0..200).map(|number| queue(rt, &format!("queue-{number}")));
    queues
        .fold(Admin::builder().authorize(|_| true), |admin, queue| admin.queue(&queue))
        .build()
        .unwrap()
}

/// Both workers hang, `export-2` since two minutes ago. `export-3` has just begun to wait.
pub(super) async fn stuck_queue(rt: &Sim) -> JobQueue<String> {
    let exports = queue(rt, "exports");
    let workers = exports.clone();
    rt.spawn(async move { workers.run(2, |_| pending::<anyhow::Result<()>>()).await }).detach();
    for id in ["export-2", "export-1"] {
        exports.push(&String::new()).id(id).await.unwrap();
        rt.sleep(MINUTE).await;
    }
    exports.push(&String::new()).id("export-3").await.unwrap();
    exports
}

/// Has three errors:
///
/// | error | oldest push | deaths | awaiting a retry |
/// | --- | --- | --- | --- |
/// | `status 503` | 20 min ago | 10 min ago, and now | 1 |
/// | `timed out` | 10 min ago | none | 2 |
/// | `no such user` | 20 min ago | 20 min ago | 0 |
pub(super) async fn failing_queue(rt: &Sim) -> JobQueue<String> {
    let mails = JobQueue::builder("mails").backoff(Backoff::constant(HOUR));
    let mails = mails.build(rt, MemoryStore::new()).unwrap();
    let send = async |job: Job<String>| -> anyhow::Result<()> {
        match job.strip_prefix("fatal: ") {
            Some(error) => Err(GiveUp::new(error.to_owned()).into()),
            None => bail!(job.into_inner()),
        }
    };
    let fail_with = async |jobs: [(&str, &str); 2]| {
        for (id, error) in jobs {
            mails.push(&error.to_owned()).id(id).await.unwrap();
        }
        mails.run(1, send).until_idle().await.into_result().unwrap();
    };

    fail_with([("mail-1", "status 503"), ("mail-2", "fatal: no such user")]).await;
    rt.sleep(10 * MINUTE).await;
    fail_with([("mail-3", "fatal: status 503"), ("mail-4", "timed out")]).await;
    rt.sleep(10 * MINUTE).await;
    fail_with([("mail-5", "fatal: status 503"), ("mail-6", "timed out")]).await;
    mails
}

/// The stuck queue, 20 minutes behind, the failing one, a healthy one, and one whose store is down.
pub(super) async fn all_at_once(rt: &Sim) -> Admin {
    let exports = stuck_queue(rt).await;
    let mails = failing_queue(rt).await;
    let admin = admin_of(&queue(rt, "reports")).queue(&exports).queue(&mails);
    admin
        .queue(&UNREACHABLE.queue(rt, "search"))
        .title("Shop jobs")
        .allow_actions()
        .build()
        .unwrap()
}
