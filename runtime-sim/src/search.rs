use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::thread;

use mtaio_runtime::{Instant, TaskName};

use crate::cancel::CancelPlan;
use crate::choice::Choices;
use crate::driver::{self, Ran};
use crate::environment::{self, Plan};
use crate::failure::{Diagnosis, Failure, Finding, Shortest};
use crate::inside_tokio::is_inside_tokio;
use crate::panic_hook::without_output;
use crate::settings::Settings;
use crate::shared::Shared;
use crate::shrink::{MOST_POLLS, shrink};
use crate::{Cancel, Explore, Explored, Replay, Sim};

/// One run of a scenario.
pub(crate) struct Once {
    pub(crate) choices: Choices,
    /// The task to cancel, and the point at which to do it.
    pub(crate) cancel: Option<(Cancel, u64)>,
    /// Whether the steps of the run are recorded, to be printed.
    pub(crate) records_steps: bool,
}

impl Once {
    pub(crate) fn run<F: Future>(
        self,
        settings: Settings,
        name: TaskName,
        f: impl FnOnce(Sim) -> F,
    ) -> (Ran, Result<F::Output, Finding>) {
        let mut output = None;
        let slot = &mut output;
        let root = Box::new(|sim| -> Root<'_> { Box::pin(async { *slot = Some(f(sim).await) }) });
        let (ran, verdict) = self.run_erased(settings, name, root);
        match (verdict, output) {
            (Err(finding), _) => (ran, Err(finding)),
            (Ok(()), Some(output)) => (ran, Ok(output)),
            (Ok(()), None) => unreachable!("a run without a finding ends by its output"),
        }
    }

    /// Not generic, so that it is compiled only once however many simulations a program has.
    fn run_erased<'a>(
        self,
        settings: Settings,
        name: TaskName,
        root: Box<dyn FnOnce(Sim) -> Root<'a> + 'a>,
    ) -> (Ran, Result<(), Finding>) {
        let cancel = self.cancel.map(|(cancel, at)| CancelPlan::new(cancel, at));
        let shared = Arc::new(Shared::new(settings, self.choices, cancel, self.records_steps));
        let (ran, verdict) = driver::run(&shared, root(Sim::new(&shared)), name.clone());
        let explain = |finding| Finding { is_inside_tokio: is_inside_tokio(&name), ..finding };
        (ran, verdict.map_err(explain))
    }
}

/// A type-erased scenario, so that the search is compiled only once however many scenarios a program explores.
pub(crate) type Scenario<'a> = dyn Fn(Sim) -> Root<'a> + 'a;

/// The future of a run's root task.
type Root<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// The search for a failure, over all runs of an exploration.
pub(crate) struct Search<'a> {
    pub(crate) explore: &'a Explore,
    pub(crate) name: TaskName,
    pub(crate) scenario: &'a Scenario<'a>,
}

/// A seed, and the point at which a task is cancelled.
#[derive(Clone, Copy)]
struct Case {
    seed: u64,
    cancel: Option<(Cancel, u64)>,
}

impl Search<'_> {
    /// Runs the seeds, stopping at the first failure.
    pub(crate) fn run(&self) -> Result<Explored, Failure> {
        let seeds = match environment::plan(&self.explore.seeds) {
            Ok(Plan::Seeds(seeds)) => seeds,
            Ok(Plan::Replay(replay)) => return self.replay(&replay),
            Err(malformed) => panic!("{malformed}"),
        };
        let mut explored = Explored::default();
        let mut cancel_points = 0;
        for (number, seed) in seeds.enumerate() {
            let twice = number as u64 % self.explore.run_twice == 0
                && !self.explore.settings.allow_foreign_wakes;
            // A seed is done once a run ends without reaching the cancellation point.
            for point in 0.. {
                let case = Case { seed, cancel: self.explore.cancel.map(|cancel| (cancel, point)) };
                let ran = self.run_case(case, &mut explored, twice && point == 0)?;
                cancel_points += ran.cancel_points;
                if ran.cancel_points <= point {
                    break;
                }
            }
        }
        if let Some(cancel) = self.explore.cancel {
            assert!(
                cancel_points > 0,
                "`Explore::cancel`: no task named {:?} was polled under any seed",
                cancel.name()
            );
        }
        Ok(explored)
    }

    fn run_case(&self, case: Case, explored: &mut Explored, twice: bool) -> Result<Ran, Failure> {
        let (ran, verdict) = self.once(case.seeded(), case.cancel, false);
        explored.add(&ran.report);
        if let Err(finding) = verdict {
            return Err(self.investigate(case, finding, ran));
        }
        if twice {
            let (again, verdict) = self.once(case.seeded(), case.cancel, false);
            explored.add(&again.report);
            if verdict.is_err() || again.report.trace_hash() != ran.report.trace_hash() {
                return Err(self.nondeterminism(case, ran));
            }
        }
        Ok(ran)
    }

    fn once(
        &self,
        choices: Choices,
        cancel: Option<(Cancel, u64)>,
        records_steps: bool,
    ) -> (Ran, Result<(), Finding>) {
        let once = Once { choices, cancel, records_steps };
        once.run(self.explore.settings, self.name.clone(), self.scenario)
    }

    fn replay(&self, replay: &Replay) -> Result<Explored, Failure> {
        let cancel = self.explore.cancel.map(|cancel| (cancel, 0));
        let (ran, verdict) = self.once(Choices::from_replay(replay.clone()), cancel, true);
        let mut explored = Explored::default();
        explored.add(&ran.report);
        match verdict {
            Ok(()) => Ok(explored),
            Err(finding) => {
                Err(Failure::replayed(replay.clone(), finding, ran).of_test(test_name()))
            }
        }
    }

    /// Replays a failing run to confirm the failure, shrinks its schedule, and records the steps of
    /// the shortest one.
    fn investigate(&self, case: Case, finding: Finding, ran: Ran) -> Failure {
        without_output(|| {
            // Longer runs are not shrunk, and their replay would be too long to read.
            let recorded = ran.report.polls <= MOST_POLLS;
            let choices = if recorded { case.seeded().recorded() } else { case.seeded() };
            let (again, verdict) = self.once(choices, case.cancel, false);
            let same = again.report.trace_hash() == ran.report.trace_hash()
                && verdict.is_err_and(|again| again.is_alike(&finding));
            let known = finding.diagnosis == Diagnosis::Nondeterminism;
            if !same && !known && !self.explore.settings.allow_foreign_wakes {
                return self.nondeterminism(case, ran);
            }
            let Some(replay) = again.report.replay.filter(|_| same && !known) else {
                return Failure::new(Some(case.seed), finding, ran.report).of_test(test_name());
            };
            let shrunk = shrink(replay, |candidate| {
                let choices = Choices::from_replay(candidate.clone()).recorded();
                let (ran, verdict) = self.once(choices, case.cancel, false);
                let fails = verdict.is_err_and(|again| again.is_alike(&finding));
                (ran.report.polls, ran.report.replay.filter(|_| fails))
            });
            let choices = Choices::from_replay(shrunk.replay.clone());
            let (story, _) = self.once(choices, case.cancel, true);
            let shortest = Shortest {
                replay: shrunk.replay,
                before: Some((shrunk.before, shrunk.runs)),
                steps: story.steps,
            };
            Failure::new(Some(case.seed), finding, ran.report)
                .with_shortest(shortest)
                .of_test(test_name())
        })
    }

    /// Runs the seed twice more, and reports the first step in which the two runs differ.
    fn nondeterminism(&self, case: Case, ran: Ran) -> Failure {
        let story = || self.once(case.seeded(), case.cancel, true).0;
        let (one, other) = without_output(|| (story(), story()));
        let count = one.steps.len().max(other.steps.len());
        let differs = (0..count).find(|&at| one.steps.get(at) != other.steps.get(at));
        let mut finding = Finding {
            diagnosis: Diagnosis::Nondeterminism,
            at: ran.report.at,
            polls: ran.report.polls,
            tasks: Vec::new(),
            timers: Vec::new(),
            detail: None,
            panics: Vec::new(),
            is_inside_tokio: is_inside_tokio(&self.name),
        };
        let difference = match differs {
            None => {
                "two runs have the same polls, but other wakeups, timers, random bits or results"
                    .to_owned()
            }
            Some(at) => {
                let mut task = |run: &Ran| match run.steps.get(at) {
                    None => "the end".to_owned(),
                    Some(step) => {
                        finding.tasks.push(step.task.clone());
                        format!("`{}` at {:?}", step.task, step.at - Instant::ZERO)
                    }
                };
                let (one, other) = (task(&one), task(&other));
                format!("poll {} is {one} in one run and {other} in the other", at + 1)
            }
        };
        finding.tasks.dedup();
        finding.detail = Some(difference);
        Failure::new(Some(case.seed), finding, ran.report).of_test(test_name())
    }
}

impl Case {
    fn seeded(self) -> Choices {
        Choices::from_seed(self.seed)
    }
}

/// The test harness runs each test on a thread with the test's name. The `main` thread is not a test.
fn test_name() -> Option<String> {
    thread::current().name().filter(|&name| name != "main").map(str::to_owned)
}
