//! Overlap policies with sleeps, snoozes and failures.

use anyhow::bail;
use futures_util::FutureExt;
use mtaio_jobs::{Job, JobExt, JobQueue, JobState, Overlap, Schedule};
use mtaio_runtime::Runtime;

use super::{MINUTE, SECOND, World};

fn every_minute(queue: &JobQueue<String>, name: &'static str, overlap: Overlap) -> Schedule {
    queue.schedule("* * * * *", name, |_| name.to_owned()).overlap(overlap).start().unwrap()
}

pub(crate) async fn a_sleeping_or_snoozed_run_is_not_displaced(w: &World) {
    let queue = w.queue(|queue| queue);
    let _schedules = ["sleeps", "snoozes"].map(|name| every_minute(&queue, name, Overlap::Skip));
    let handler = |job: Job<String>| {
        async move {
            job.step("begin", async |_| w.effect(&format!("{} begins", *job), 0).await).await?;
            if *job == "sleeps" {
                job.sleep("wait", 90 * SECOND).await?;
            } else if job.age() < MINUTE {
                return Err(job.snooze(90 * SECOND).into());
            }
            w.note(format!("{} ends", *job));
            Ok(())
        }
        .boxed()
    };
    w.beside(&queue, 2, &handler, w.sleep(7 * MINUTE)).await;
    for name in ["sleeps", "snoozes"] {
        let notes = w.notes();
        let notes = notes.iter().filter_map(|note| note.strip_prefix(name)).take(6);
        assert_eq!(Vec::from_iter(notes), [" begins", " ends"].repeat(3), "{name}");
    }
}

pub(crate) async fn a_failing_schedule_keeps_one_dead_job(w: &World) {
    for (name, overlap) in [("skip", Overlap::Skip), ("replace", Overlap::Replace)] {
        let instances = [(); 2].map(|()| w.queue(|queue| queue));
        let [queue, _] = &instances;
        let schedules = instances.each_ref().map(|queue| every_minute(queue, name, overlap));
        let hooks = w.notes().len();
        let test = async {
            let first = schedules[0].next().unwrap();
            let wait = first.duration_since(w.sim.wall_clock()).unwrap();
            w.sleep(wait + 5 * MINUTE + 5 * SECOND).await;
        };
        let handler = |_| {
            async {
                w.sleep(SECOND).await;
                bail!("down")
            }
            .boxed()
        };
        assert_eq!(w.beside(queue, 1, &handler, test).await.given_up, 5, "{name}");
        assert_eq!(w.notes().len() - hooks, 5, "{name}");
        let dead = queue.list(JobState::Dead).await.unwrap().jobs;
        let [run] = &dead[..] else { panic!("{dead:?}") };
        let error = "the next run of its schedule was due; an earlier error: down";
        assert_eq!((run.is_displaced, run.last_error.as_deref()), (true, Some(error)));
        for job in dead.iter().chain(&queue.list(JobState::Delayed).await.unwrap().jobs) {
            queue.remove(&job.id).await.unwrap();
        }
    }
}
