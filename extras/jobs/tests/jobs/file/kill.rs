//! A real process that is killed, again and again, under load and while it opens the file.

#![expect(clippy::disallowed_methods, reason = "the test waits for another process")]

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::Stdio;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use mtaio::CancellationToken;
use mtaio_jobs::{FileStore, Job, JobQueue};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_test::LONG;
use mtaio_test::process::this_binary;

use crate::file::files::Folder;
use crate::support::stores::builder;

const KILLS: u32 = 50;

/// The pushes and runs that a child under load reports before it is killed, however slow it is.
const MIN_PROGRESS: u32 = 4;
pub(crate) const FILE: &str = "MTAIO_JOBS_KILL_FILE";
pub(crate) const FIRST: &str = "MTAIO_JOBS_KILL_FIRST";

fn open<R: Runtime>(rt: &R, path: &Path) -> JobQueue<String> {
    builder("killed").max_attempts(1_000).build(rt, FileStore::open(path).unwrap()).unwrap()
}

/// Uses one write per line, so that a kill can't leave half a line.
pub(crate) fn say(what: &str, job: impl std::fmt::Display) {
    let line = format!("{what} {job}\n");
    std::io::stdout().write_all(line.as_bytes()).unwrap();
}

/// The process that is killed: pushes and runs jobs, and prints what was confirmed. Does nothing in a normal
/// test run.
#[test]
fn child() {
    let (Some(path), Ok(first)) = (std::env::var_os(FILE), std::env::var(FIRST)) else { return };
    let first: u64 = first.parse().unwrap();
    // The test harness has printed our name without a line break, which would hide the first line.
    println!();
    mtaio_tokio::block_on(async |rt| {
        let queue = open(&rt, Path::new(&path));
        let pushers = (0..8).map(|pusher| {
            let queue = queue.clone();
            rt.spawn(async move {
                for number in (first + pusher..).step_by(8) {
                    queue.push(&number.to_string()).id(number).key(pusher).await.unwrap();
                    say("pushed", number);
                }
            })
        });
        let _pushers: Vec<_> = pushers.collect();
        let run = queue.run(8, async |job: Job<String>| {
            say("ran", &*job);
            Ok::<(), String>(())
        });
        run.await.into_result().unwrap();
    })
    .unwrap();
}

/// Runs this test as a child process and kills it, again and again. `note` gets each line that it prints.
pub(crate) fn kill_repeatedly(test: &str, folder: &Folder, mut note: impl FnMut(String)) {
    for kill in 0..KILLS {
        let mut child = this_binary()
            .args(["--exact", test, "--nocapture", "--test-threads=1"])
            .env(FILE, folder.file())
            .env(FIRST, (u64::from(kill) * 1_000_000).to_string())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (send, lines) = mpsc::channel();
        let reader = thread::spawn(move || {
            output.lines().map_while(Result::ok).for_each(|line| send.send(line).unwrap());
        });
        // Kill every third child while it opens the file, and the others under load.
        if kill % 3 > 0 {
            let mut pushed = 0;
            let mut ran = 0;
            while pushed.min(ran) < MIN_PROGRESS {
                let Ok(line) = lines.recv_timeout(LONG) else { break };
                pushed += u32::from(line.starts_with("pushed "));
                ran += u32::from(line.starts_with("ran "));
                note(line);
            }
        }
        thread::sleep(Duration::from_millis((kill * 3).into()));
        child.kill().unwrap();
        child.wait().unwrap();
        lines.iter().for_each(&mut note);
        reader.join().unwrap();
    }
}

#[test]
fn no_confirmed_job_is_lost_by_kills() {
    let folder = Folder::new();
    let (mut pushed, mut ran) = (BTreeSet::new(), Vec::new());
    kill_repeatedly("file::kill::child", &folder, |line| {
        let Some((what, number)) = line.split_once(' ') else { return };
        match (what, number.parse()) {
            ("pushed", Ok(number)) => drop(pushed.insert(number)),
            ("ran", Ok(number)) => ran.push(number),
            _ => {}
        }
    });
    println!("{} jobs were pushed, and {} ran before the last kill", pushed.len(), ran.len());
    assert!(pushed.len() > 100 && ran.len() > 100);
    mtaio_tokio::block_on(async |rt| {
        let queue = open(&rt, &folder.file());
        let (stop, left) = (CancellationToken::new(), std::sync::Mutex::new(Vec::new()));
        let watch = async {
            while queue.counts().await.unwrap().jobs() > 0 {
                rt.sleep(Duration::from_millis(10)).await;
            }
            stop.cancel();
        };
        let run = queue.run(8, async |job: Job<String>| {
            left.lock().unwrap().push(job.parse::<u64>().unwrap());
            Ok::<(), String>(())
        });
        let (report, ()) = futures_util::future::join(run.until(&stop).into_future(), watch).await;
        assert!(report.error.is_none());
        ran.extend(left.into_inner().unwrap());
    })
    .unwrap();
    let all: BTreeSet<u64> = ran.iter().copied().collect();
    let lost: Vec<_> = pushed.difference(&all).collect();
    assert!(lost.is_empty(), "confirmed jobs were lost: {lost:?}");
}
