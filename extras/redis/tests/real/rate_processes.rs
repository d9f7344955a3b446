//! Four processes that share a rate limit never exceed it. How much of the rate they use depends on the machine, so
//! the simulated tests check that.

#![expect(clippy::disallowed_methods, reason = "the test waits for other processes")]

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use mtaio::limit::Rate;
use mtaio_redis::Endpoint;
use mtaio_redis::limit::{Fallback, SharedRateLimiter};
use mtaio_test::ms;
use mtaio_test::redis::Server;

use crate::common::hosts::{PATIENCE, on_tokio};

const RATE: u32 = 1_000;
const BURST: u32 = 10;
const CALLERS: u32 = 16;
/// The variable that tells a child process the server's port.
const PORT: &str = "MTAIO_TEST_LIMITER";

/// The body of a child process. Does nothing in a normal test run.
#[test]
#[ignore = "needs redis-server"]
fn child() {
    let Ok(port) = std::env::var(PORT) else { return };
    on_tokio(async |on| {
        let node = on.node_at(Endpoint::new("127.0.0.1", port.parse().unwrap()));
        let rate = |count| Rate::per_second(count).unwrap();
        let limiter = SharedRateLimiter::builder(&node, "calls", rate(RATE), BURST)
            .fallback(Fallback::Local(rate(RATE / 4)))
            .build(&on.rt)
            .unwrap();
        let callers = (0..CALLERS).map(|_| async {
            loop {
                limiter.acquire().await.unwrap();
                // One line per call, so that the calls of a killed process count too.
                let line = format!("admitted {}\n", limiter.stats().fallbacks);
                std::io::stdout().write_all(line.as_bytes()).unwrap();
            }
        });
        futures_util::future::join_all(callers).await;
    });
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    admitted: u32,
    /// Calls that went to the fallback, including those still waiting there.
    fallbacks: u32,
}

impl Counts {
    const fn shared(self) -> u32 {
        self.admitted.saturating_sub(self.fallbacks)
    }
}

/// A child process, which is killed on drop.
struct Process {
    child: Child,
    counts: Arc<Mutex<Counts>>,
}

impl Process {
    fn start(server: &Server) -> Self {
        let mut child =
            Command::new(std::env::current_exe().expect("the test binary should exist"))
                .args(["--exact", "rate_processes::child", "--ignored", "--nocapture"])
                .env(PORT, server.port().to_string())
                .stdout(Stdio::piped())
                .spawn()
                .expect("the process should start");
        let lines = BufReader::new(child.stdout.take().expect("stdio should be piped")).lines();
        let counts = Arc::<Mutex<Counts>>::default();
        let shared = Arc::clone(&counts);
        thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                if let Some(fallbacks) = line.strip_prefix("admitted ") {
                    let mut counts = shared.lock().expect("the lock should not be poisoned");
                    counts.admitted += 1;
                    counts.fallbacks = fallbacks.parse().expect("expected a number");
                }
            }
        });
        Self { child, counts }
    }

    fn counts(&self) -> Counts {
        *self.counts.lock().expect("the lock should not be poisoned")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Waits until `count` has grown by `more` in every process.
fn wait_for(processes: &[Process], more: u32, count: fn(Counts) -> u32) {
    let began = Instant::now();
    let goals: Vec<u32> = processes.iter().map(|process| count(process.counts()) + more).collect();
    for (process, goal) in processes.iter().zip(goals) {
        while count(process.counts()) < goal {
            assert!(began.elapsed() < PATIENCE, "a process is stuck at {:?}", process.counts());
            thread::sleep(ms(10));
        }
    }
}

/// Runs four processes with `fault` in the middle. All but the first must continue after it.
fn never_exceed_the_rate(fault: fn(&Server, &mut [Process])) {
    let server = Server::start();
    let began = Instant::now();
    let mut processes = [(); 4].map(|()| Process::start(&server));
    wait_for(&processes, 200, Counts::shared);
    fault(&server, &mut processes);
    wait_for(&processes[1..], 200, Counts::shared);

    let counts = processes.each_ref().map(Process::counts);
    let seconds = began.elapsed().as_secs_f64();
    let allowed = |rate: u32| f64::from(rate) * seconds + f64::from(BURST);
    let shared: u32 = counts.iter().map(|counts| counts.shared()).sum();
    assert!(f64::from(shared) <= allowed(RATE), "{counts:?} in {seconds} s");
    for Counts { fallbacks, .. } in counts {
        let admitted = fallbacks.saturating_sub(CALLERS);
        assert!(f64::from(admitted) <= allowed(RATE / 4), "{counts:?} in {seconds} s");
    }
}

#[test]
#[ignore = "needs redis-server"]
fn four_processes_keep_one_rate_while_one_is_killed() {
    never_exceed_the_rate(|_, processes| processes[0].child.kill().unwrap());
}

#[test]
#[ignore = "needs redis-server"]
fn four_processes_keep_one_rate_while_the_server_pauses() {
    never_exceed_the_rate(|server, processes| {
        server.pause();
        wait_for(processes, 50, |counts| counts.fallbacks);
        server.resume();
    });
}
