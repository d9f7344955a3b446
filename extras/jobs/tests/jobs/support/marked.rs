//! The jobs with marks that commit b0bc3c53 stored in `data/marks`, and in `marks.txt` of `mtaio-redis`. Commit
//! eba9aa48 has the same encoding. Each id says what happened to the job.

use std::time::{Duration, UNIX_EPOCH};

use mtaio_jobs::store::{DelayReason, Detail, End, Ended, JobStore, Start, Started};
use mtaio_jobs::{JobQueue, MemoryStore};
use mtaio_sim::Sim;

const MINUTE: Duration = Duration::from_mins(1);

/// When the jobs were pushed, since 1970. One of them died half an hour later.
const PUSHED: Duration = Duration::from_secs(1_800_000_000);

pub(crate) async fn expect_marks(sim: &Sim, store: impl JobStore) {
    sim.set_wall_clock(UNIX_EPOCH + PUSHED + 45 * MINUTE);
    let queue = JobQueue::<u8>::builder("mails").build(sim, MemoryStore::new()).unwrap();
    let (info, _) = queue.push(&0).into_new_job().unwrap();
    let find = async |id: &str| {
        store.find(info, vec![id.to_owned()], Detail::Full).await.unwrap().remove(0).unwrap()
    };

    for (id, reason) in [
        ("retrying", DelayReason::AwaitingRetry),
        ("snoozed", DelayReason::Snoozed),
        ("sleeping", DelayReason::Sleeping),
    ] {
        let job = find(id).await;
        assert_eq!(job.delay_reason, Some(reason));
        assert_eq!(job.history, format!("history of {id}").as_bytes());
    }
    let dead_for = find("dead").await.dead_for.unwrap();
    assert_eq!(dead_for.as_secs_f64().round(), 15.0 * 60.0);

    let mut taken: Vec<Started> = Vec::new();
    loop {
        let start = taken.last().map(|job| Start::new(job.id.clone(), job.fence));
        let ended = Vec::from_iter(start.map(|start| Ended::new(start, End::Finished)));
        let Some(job) = store.take(info, ended, 1).await.unwrap().jobs.pop() else { break };
        taken.push(job);
    }
    let ids = |has_mark: fn(&Started) -> bool| {
        Vec::from_iter(taken.iter().filter(|job| has_mark(job)).map(|job| job.id.as_str()))
    };
    assert_eq!(ids(|job| job.is_displaced), ["displaced"]);
    assert_eq!(ids(|job| job.was_postponed == Some(true)), ["displaced"]);
    assert_eq!(ids(|job| job.is_woken), ["woken"]);
    assert_eq!(ids(|job| job.is_cancelled), ["compensating"]);
    // The successor has kept its position in the per-key queue.
    assert_eq!(ids(|job| job.key.is_some()), ["replaced", "before", "replaced", "behind"]);
}
