//! Checks the report of a mistaken test, and runs the command that it prints.

use std::{env, thread};

use futures::future::LocalBoxFuture;
use mtaio_sim::{Diagnosis, Explore, Explored, Failure, Sim};
use mtaio_test::process::this_binary;

use super::world::{Polls, World, secs};

/// Set in a child process, in which the test is the user's: `mistaken` or `fixed`.
const VERSION: &str = "MTAIO_TEST_VERSION";

/// The limit on the polls until the report, over all seeds and all runs that shrink the failure.
const MAX_POLLS: u64 = 20_000;
const MAX_LINES: usize = 80;

/// The settings that "Testing" recommends. The limit on polls keeps its default of ten million.
const EXPLORE: Explore = Explore::new().seeds(0..20).max_time(secs(300));

pub(super) struct Mistake {
    pub(super) scenario: fn(World) -> LocalBoxFuture<'static, ()>,
    pub(super) diagnosis: Diagnosis,
    pub(super) panic: Option<&'static str>,
    pub(super) tasks: &'static [&'static str],
}

impl Mistake {
    pub(super) fn check(&self) {
        if let Ok(version) = env::var(VERSION) {
            let explored = self.explore(version == "fixed", &Polls::default());
            explored.unwrap_or_else(|failure| panic!("{failure}"));
            return;
        }

        let polls = Polls::default();
        let failure = self.explore(false, &polls).expect_err("the mistake should be found");
        let report = failure.to_string();
        println!("{report}\nthe report took {} polls", polls.total());
        assert!(polls.total() <= MAX_POLLS, "expected at most {MAX_POLLS} polls");
        let lines = report.lines().filter(|line| !is_backtrace(line)).count();
        assert!(lines <= MAX_LINES, "expected at most {MAX_LINES} lines");
        assert_eq!(failure.diagnosis(), self.diagnosis);
        self.assert_explains(&report);

        if self.diagnosis != Diagnosis::Nondeterminism {
            self.check_command(&report);
            self.check_steps(&failure);
        }
        if let Err(failure) = self.explore(true, &Polls::default()) {
            panic!("the twin should pass with every seed: {failure}");
        }
    }

    fn explore(&self, is_fixed: bool, polls: &Polls) -> Result<Explored, Failure> {
        Sim::try_explore(EXPLORE, |sim| {
            polls.clone().count((self.scenario)(World::new(sim, is_fixed, polls)))
        })
    }

    fn assert_explains(&self, report: &str) {
        // The first two lines are the diagnosis and a heading.
        let lead = report.lines().nth(2).unwrap();
        if let Some(panic) = self.panic {
            assert!(lead.contains(panic), "should lead with {panic:?}: {report}");
            let listed = report.lines().filter(|line| line.starts_with("    - "));
            let times = listed.filter(|line| line.contains(panic)).count();
            assert_eq!(times, 1, "should list {panic:?} once: {report}");
        }
        for task in self.tasks {
            assert!(report.contains(task), "should name {task:?}: {report}");
        }
        assert!(!report.contains("/src/"), "should name no task by our source: {report}");
    }

    /// The report's steps come from the failure's replay, even if the command names a seed.
    fn check_steps(&self, failure: &Failure) {
        let replay = |is_fixed| {
            let scenario = |sim| (self.scenario)(World::new(sim, is_fixed, &Polls::default()));
            EXPLORE.run_replay(failure.replay().unwrap(), scenario)
        };
        assert_eq!(replay(false).unwrap_err().diagnosis(), self.diagnosis);
        replay(true).unwrap_or_else(|other| panic!("the steps show another failure: {other}"));
    }

    fn check_command(&self, report: &str) {
        let (_, command) = report.split_once("replay it: ").unwrap();
        let (setting, test) = command.split_once(" cargo test ").unwrap();
        assert_eq!(Some(test), thread::current().name());

        let (has_passed, output) = run(setting, test, "mistaken");
        assert!(!has_passed, "the command should fail on the mistake: {output}");
        let replayed = &output[output.find("mtaio-sim: ").expect(&output)..];
        let diagnosis = report.split_inclusive(" with ").next().unwrap();
        assert!(replayed.starts_with(diagnosis), "should fail in the same way: {replayed}");
        self.assert_explains(replayed.split("replay it: ").next().unwrap());

        let (has_passed, output) = run(setting, test, "fixed");
        assert!(has_passed, "the command should pass on the twin: {output}");
    }
}

/// With `RUST_BACKTRACE` set, a panic that prints an `anyhow::Error` has the error's stack frames.
fn is_backtrace(line: &str) -> bool {
    let line = line.trim_start();
    line.starts_with("at ")
        || line.split_once(": ").is_some_and(|(frame, _)| frame.parse::<u32>().is_ok())
}

/// Runs `test` in another process, with a `setting` of the form `VARIABLE=value`. Returns whether
/// it has passed, and what it wrote to stderr.
fn run(setting: &str, test: &str, version: &str) -> (bool, String) {
    let (variable, value) = setting.split_once('=').unwrap();
    let mut command = this_binary();
    command
        .args(["--exact", test, "--include-ignored", "--nocapture"])
        .env(VERSION, version)
        .env(variable, value);

    let output = command.output().unwrap();
    let has_passed = String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed");
    (has_passed, String::from_utf8_lossy(&output.stderr).into_owned())
}
