//! A real process with steps is killed again and again, while it also cancels, pauses, snoozes, replaces and waits.

use std::collections::BTreeSet;
use std::path::Path;

use mtaio_jobs::{FileStore, Job, JobExt, JobQueue, JobState};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_test::ms;

use crate::file::files::Folder;
use crate::file::kill::{FILE, FIRST, kill_repeatedly, say};
use crate::support::simulated::secs;
use crate::support::stores::{Notes, builder};

fn open<R: Runtime>(rt: &R, path: &Path) -> JobQueue<u64> {
    let builder = builder("killed").max_attempts(1_000).lease(secs(1)).max_running_per_group(3);
    builder.build(rt, FileStore::open(path).unwrap()).unwrap()
}

/// Reports when a step runs, and when its call has returned.
async fn work(job: Job<u64>, report: impl Fn(&str, String) + Sync) -> anyhow::Result<()> {
    for name in ["a", "b", "c"] {
        let step = job.step(name, async |step| {
            report("ran", step.idempotency_key());
            anyhow::Ok(step.idempotency_key())
        });
        report("stored", step.await?);
        if name == "a" && (*job).is_multiple_of(3) {
            job.sleep("nap", ms(5)).await?;
        } else if name == "b" && job.cursor::<bool>()?.is_none() {
            job.checkpoint(&true).await?;
            anyhow::bail!(job.snooze(ms(1)));
        }
    }
    Ok(job.set_result(&*job)?)
}

async fn operate(queue: JobQueue<u64>, numbers: impl Iterator<Item = u64>) -> anyhow::Result<()> {
    for number in numbers {
        let id = number.to_string();
        queue.push(&number).id(&id).group(number % 2).await?;
        say("pushed", number);
        match number % 7 {
            0 => {
                say("cancelling", number);
                queue.cancel(&id).await?;
            }
            1 => _ = (queue.pause().await?, queue.resume().await?),
            2 => _ = queue.push(&number).id("latest").replace().await?,
            _ => {}
        }
        say(&format!("{:?}", queue.wait(&id).await?.state), number);
    }
    Ok(())
}

/// The process that is killed. It does nothing in a normal run of the tests.
#[test]
fn child() {
    let (Some(path), Ok(first)) = (std::env::var_os(FILE), std::env::var(FIRST)) else { return };
    let first: u64 = first.parse().unwrap();
    // The test harness has printed our name without a line break, which would hide the first line.
    println!();
    mtaio_tokio::block_on(async |rt| {
        let queue = open(&rt, Path::new(&path));
        queue.resume().await.unwrap();
        let _operators =
            [0, 1, 2, 3].map(|n| rt.spawn(operate(queue.clone(), (first + n..).step_by(4))));
        queue.run(8, |job| work(job, say)).await.into_result().unwrap();
    })
    .unwrap();
}

#[test]
fn no_stored_step_runs_again_and_every_job_finishes() {
    let (folder, lines) = (Folder::new(), Notes::default());
    kill_repeatedly("file::kill_steps::child", &folder, |line| lines.add(line));
    mtaio_tokio::block_on(async |rt| {
        let queue = open(&rt, &folder.file());
        queue.resume().await.unwrap();
        let run = queue.run(8, |job| work(job, |what, key| lines.add(format!("{what} {key}"))));
        run.until_empty().await.into_result().unwrap();

        let (mut stored, lines) = (BTreeSet::new(), lines.all());
        for (what, subject) in lines.iter().filter_map(|line| line.split_once(' ')) {
            match what {
                "ran" => assert!(!stored.contains(subject), "the step {subject} ran again"),
                "stored" => _ = stored.insert(subject),
                "pushed" => {
                    let status = queue.status(subject).await.unwrap();
                    if status.state == JobState::Cancelled {
                        assert!(lines.contains(&format!("cancelling {subject}")));
                    } else {
                        assert_eq!(status.result_json.as_deref(), Some(subject), "{status:?}");
                    }
                }
                "Succeeded" | "Cancelled" | "Dead" | "Unknown" => {
                    assert_eq!(format!("{:?}", queue.status(subject).await.unwrap().state), what);
                }
                _ => {}
            }
        }
        println!("{} steps were stored", stored.len());
        assert!(stored.len() > 30);
    })
    .unwrap();
}
