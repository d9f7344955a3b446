//! Four processes share jobs: one is killed, one is suspended for longer than its lease, and one is partitioned.
//! The server is paused, restarted, and failed over by Sentinel.

#![expect(clippy::disallowed_methods, reason = "the test waits for other processes")]

mod control;
mod steps;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use mtaio::RuntimeExt;
use mtaio::time::Backoff;
use mtaio_jobs::{Job, JobQueue};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::{Address, Endpoint, RedisNode, Sentinel};
use mtaio_test::ms;
use mtaio_test::redis::{Network, Server};

use crate::common::hosts::{On, on_smol, on_tokio};

const PROCESSES: usize = 4;
/// Longer than any scheduling delay on a busy machine.
const LEASE: Duration = Duration::from_secs(4);
const LONGEST: Duration = Duration::from_secs(90);

const PROCESS: &str = "MTAIO_REDIS_PROCESS";
/// The servers' ports, Sentinel first, followed by the ports that this process connects to instead.
const PORTS: &str = "MTAIO_REDIS_PORTS";
const LOG: &str = "MTAIO_REDIS_LOG";

/// A file that all processes append lines to, which gives a total order of events.
#[derive(Clone)]
struct Log(PathBuf, usize);

impl Log {
    fn note(&self, what: &str, rest: impl std::fmt::Display) {
        let line = format!("{} {what} {rest}\n", self.1);
        let mut file =
            OpenOptions::new().append(true).open(&self.0).expect("`open` should succeed");
        file.write_all(line.as_bytes()).expect("`write_all` should succeed");
    }
}

/// The file that signals the processes to stop pushing.
fn enough(log: &Path) -> PathBuf {
    log.with_extension("enough")
}

/// Logs the end of an attempt, even if the attempt is dropped.
struct Running(Log, String);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.note("ends", &self.1);
    }
}

/// The body of a child process. Does nothing in a normal test run.
#[test]
#[ignore = "needs redis-server"]
fn child() {
    let number = std::env::var(PROCESS).ok().and_then(|number| number.parse().ok());
    let (Some(number), Some(log)) = (number, std::env::var_os(LOG)) else { return };
    let log = Log(log.into(), number);
    if number % 2 == 0 { on_tokio(|on| work(on, log)) } else { on_smol(|on| work(on, log)) }
}

async fn work(on: On, log: Log) {
    let ports = std::env::var(PORTS).expect("the parent should set the variable");
    let ports =
        ports.split(' ').map(|port| port.parse().expect("expected a number")).collect::<Vec<u16>>();
    let (sentinel, open) = (Endpoint::new("127.0.0.1", ports[0]), on.connect);
    let connect = async move |to: Address| {
        let place = ports.iter().position(|port| *port == to.port()).expect("expected a match");
        open(Endpoint::new("127.0.0.1", ports[ports.len() / 2 + place]).address().clone()).await
    };
    let builder = RedisNode::builder("redis://main".parse().expect("valid URL")).timeout(ms(500));
    let builder = builder.connect_timeout(ms(500)).backoff(Backoff::constant(ms(100)));
    let node = builder.build(&on.rt, Sentinel::new([sentinel], connect)).expect("valid settings");
    let builder = JobQueue::<String>::builder("jobs").lease(LEASE).max_attempts(1_000);
    let queue = builder.backoff(Backoff::constant(ms(50))).build(&on.rt, RedisJobs::new(&node));
    let queue = queue.expect("valid settings");

    let pushers = (0..4).map(|pusher| {
        let (on, log, queue) = (on.clone(), log.clone(), queue.clone());
        async move {
            let key = format!("{}-{pusher}", log.1);
            for number in 0_u32.. {
                let id = format!("{key}-{number}");
                log.note("pushes", format_args!("{key} {number}"));
                // A push that gets no reply is retried.
                while queue.push(&number.to_string()).id(&id).key(&key).await.is_err() {
                    on.rt.sleep(ms(50)).await;
                    log.note("pushes", format_args!("{key} {number}"));
                }
                log.note("pushed", format_args!("{key} {number}"));
                on.rt.sleep(ms(20)).await;
                if enough(&log.0).exists() {
                    break;
                }
            }
        }
    });
    let stop = mtaio::CancellationToken::new();
    let watching = async {
        futures_util::future::join_all(pushers).await;
        while queue.counts().await.map_or(1, |counts| counts.jobs()) > 0 {
            on.rt.sleep(ms(100)).await;
        }
        stop.cancel();
    };
    let run = queue.run(8, async |job: Job<String>| {
        let start = format!("{} {} {}", job.key().unwrap_or_default(), *job, job.fence());
        log.note("starts", &start);
        let _running = Running(log.clone(), start.clone());
        on.rt.sleep(ms(10)).await;
        log.note("writes", &start);
        Ok::<(), String>(())
    });
    let (report, ()) = futures_util::future::join(run.until(&stop).into_future(), watching).await;
    assert!(report.error.is_none(), "{report:?}");
}

fn spawn(number: usize, ports: &[u16], log: &Path) -> Child {
    let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
    let mut command = Command::new(std::env::current_exe().expect("the test binary should exist"));
    command.args(["--exact", "processes::child", "--ignored", "--nocapture", "--test-threads=1"]);
    command.env(PROCESS, number.to_string()).env(PORTS, ports.join(" ")).env(LOG, log);
    command.spawn().expect("the process should start")
}

fn signal(process: &Child, signal: &str) {
    let status = Command::new("kill").args([signal, &process.id().to_string()]).status();
    assert!(status.expect("`kill` should run").success());
}

fn until(what: &str, is_so: impl Fn() -> bool) {
    let begin = Instant::now();
    while !is_so() {
        assert!(begin.elapsed() < LONGEST, "timed out: {what}");
        thread::sleep(ms(1));
    }
}

/// Waits until the process is running a job.
fn until_busy(log: &Path, process: usize) {
    let own = format!("{process} ");
    until(&format!("process {process} gets no jobs"), || {
        let text = fs::read_to_string(log).expect("`read_to_string` should succeed");
        let mut lines = text.lines().rev().filter_map(|line| line.strip_prefix(&own));
        lines.find(|line| !line.starts_with("push")).is_some_and(|line| line.starts_with("starts"))
    });
}

/// The parent's process number in the log.
const PARENT: usize = PROCESSES;

/// Kills the primary, lets Sentinel promote the replica, and returns the ids of the jobs on the replica at that
/// point.
fn fail_over(primary: &mut Server, replica: &Server, sentinel: &Server, log: &Log) -> Vec<String> {
    let has = |line: &str| replica.say("INFO replication").contains(line);
    until("it does not replicate", || has("master_link_status:up"));
    // The replica has all jobs confirmed so far, but may miss later ones.
    log.note("fails", "over 1");
    until("it lags", || primary.say_all(&["SET mark 1", "WAIT 1 1000"])[1] == ":1");
    primary.kill();
    until("it has a primary", || has("master_link_status:down"));
    let ids = "return(table.concat(redis.call('HKEYS',KEYS[1]),','))";
    let held = replica.say(&format!("EVAL {ids} 1 mtaio:jobs:{{jobs}}:jobs"));
    log.note("fails", "over 2");
    assert_eq!(sentinel.say("SENTINEL SET main down-after-milliseconds 500"), "+OK");
    let new = format!(":{},", replica.port());
    until("no failover", || sentinel.say("INFO sentinel").contains(&new));
    held.split(',').filter(|id| !id.is_empty()).map(str::to_owned).collect()
}

#[test]
#[ignore = "needs redis-server"]
fn no_job_is_lost_and_order_is_kept() {
    let mut primary = Server::start_with(&[
        "--appendonly yes",
        "--appendfsync always",
        "--repl-diskless-sync-delay 0",
    ]);
    let replica = Server::start_with(&[&format!("--replicaof 127.0.0.1 {}", primary.port())]);
    until("no replica", || primary.say("INFO replication").contains("state=online"));
    // Sentinel does nothing until the test shortens this timeout.
    let config = format!(
        "sentinel monitor main 127.0.0.1 {} 1\nsentinel down-after-milliseconds main 600000\n\
         sentinel failover-timeout main 3000\n",
        primary.port()
    );
    let sentinel = Server::start_in(&[("server.conf", &config)], &["--sentinel"]);

    let direct = [&sentinel, &primary, &replica].map(Server::port);
    let networks = direct.map(|port| Network::to(port, Duration::ZERO));
    let cut = |is_cut| networks.iter().for_each(|to| to.is_cut.store(is_cut, Ordering::Relaxed));
    let log = Log(primary.path("log"), PARENT);
    fs::write(&log.0, "").unwrap();
    let mut processes: Vec<Child> = (0..PROCESSES)
        .map(|number| {
            let to = if number == 2 { networks.each_ref().map(|to| to.port) } else { direct };
            spawn(number, &[direct, to].concat(), &log.0)
        })
        .collect();

    until_busy(&log.0, 0);
    processes[0].kill().unwrap();
    until_busy(&log.0, 1);
    signal(&processes[1], "-STOP");
    until_busy(&log.0, 2);
    cut(true);
    thread::sleep(ms(500));
    primary.pause();
    thread::sleep(ms(1_500));
    primary.resume();
    thread::sleep(ms(500));
    primary.restart();
    thread::sleep(LEASE + ms(500));
    signal(&processes[1], "-CONT");
    cut(false);
    let held = fail_over(&mut primary, &replica, &sentinel, &log);
    let end = fs::metadata(&log.0).unwrap().len() as usize;
    until("no job runs after the failover", || {
        let text = fs::read_to_string(&log.0).unwrap();
        (1..PROCESSES).all(|process| text[end..].contains(&format!("{process} writes ")))
    });
    fs::write(enough(&log.0), "").unwrap();

    let begin = Instant::now();
    for (number, process) in processes.iter_mut().enumerate() {
        while process.try_wait().unwrap().is_none() {
            if begin.elapsed() > LONGEST {
                process.kill().unwrap();
                panic!("process {number} did not exit");
            }
            thread::sleep(ms(50));
        }
        let status = process.wait().unwrap();
        assert_eq!(status.success(), number > 0, "process {number}: {status}");
    }
    check(&fs::read_to_string(&log.0).unwrap(), &held);
}

/// Replays the log against a database that rejects writes with stale fencing tokens.
fn check(log: &str, held: &[String]) {
    let (mut pushes, mut confirmed) = (BTreeMap::new(), 0);
    let (mut pushed, mut running) = (BTreeSet::new(), BTreeMap::<&str, Vec<(usize, u64)>>::new());
    let (mut fences, mut written) =
        (BTreeMap::<&str, u64>::new(), BTreeMap::<&str, Vec<u32>>::new());
    let (mut overlaps, mut refused, mut failover) = (0, 0, 0);
    // The new primary may have missed the attempts up to this one, and may run their jobs again.
    let (mut last_start, mut unsure) = (0, 0);
    for line in log.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let [process, what, key, number, ref rest @ ..] = words[..] else { panic!("{line}") };
        let (process, number): (usize, u32) =
            (process.parse().expect(line), number.parse().expect(line));
        let fence = rest.first().map_or(0, |fence| fence.parse().expect(line));
        let here = running.entry(key).or_default();
        match what {
            "fails" => {
                failover = number;
                unsure = last_start;
            }
            "pushes" => drop(pushes.insert((key, number), failover)),
            "pushed" => {
                confirmed += 1;
                // Otherwise the old primary may have confirmed it just before it died.
                if failover == 0 || pushes[&(key, number)] == 2 {
                    pushed.insert((key, number));
                }
            }
            "starts" => {
                for (other, older) in here.iter() {
                    assert!(
                        *other < 2 || *older <= unsure,
                        "{older} of process {other} and {fence} of {process} overlap"
                    );
                    overlaps += 1;
                }
                here.push((process, fence));
                last_start = last_start.max(fence);
            }
            "ends" => here.retain(|(_, other)| *other != fence),
            _ => {
                let last = fences.entry(key).or_default();
                if fence < *last {
                    assert!(
                        process == 1 || fence <= unsure,
                        "{fence} of a process that was not frozen is refused"
                    );
                    refused += 1;
                    continue;
                }
                *last = fence;
                let written = written.entry(key).or_default();
                if !written.contains(&number) {
                    written.push(number);
                }
            }
        }
    }
    let count: usize = written.values().map(Vec::len).sum();
    println!(
        "{count} jobs, {overlaps} overlaps with a killed or stopped process, {refused} writes refused, {} jobs at the \
         failover, {} of {confirmed} confirmed just before it",
        held.len(),
        confirmed - pushed.len()
    );
    assert!(count > 100 && overlaps > 0, "{count} jobs, {overlaps} overlaps");
    pushed.extend(held.iter().map(|id| {
        let (key, number) = id.rsplit_once('-').expect(id);
        (key, number.parse().expect(id))
    }));
    for (key, number) in pushed {
        assert!(
            written.get(key).is_some_and(|all| all.contains(&number)),
            "{key} {number} is lost"
        );
    }
    for (key, written) in written {
        assert!(written.is_sorted(), "the jobs of {key} ran in the order {written:?}");
    }
}
