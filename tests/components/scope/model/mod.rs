//! Random bodies that are dropped at random moments. Each resource ends in exactly one way, and is
//! reported once.

mod body;
mod cut;
mod ledger;
mod simulated;

use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::time::Duration;

use mtaio::scope::{Abandoned, Outcome};
use mtaio::{ResourceScope, Runtime, RuntimeExt};
use mtaio_test::{LONG, on_every_runtime};

use self::body::{Chance, body};
use self::cut::{Cut, CutTasks};
use self::ledger::Ledger;

on_every_runtime!(
    seeds = 300;
    a_run_is_dropped_at_each_await,
    the_closing_task_is_dropped_at_each_await,
);

async fn a_run_is_dropped_at_each_await<R: Runtime>(rt: R) {
    let seed = rt.entropy();
    for polls in 0.. {
        assert!(polls < 10_000, "the run never finished");
        let (case, scope) = Case::new(&rt, seed, None);
        let outcome = Cut::new(case.work(&rt, scope), polls).await;
        let done = outcome.is_some();
        case.settle(&rt, outcome, "never timed out").await;
        if done {
            return;
        }
    }
}

/// Under a runtime that ends.
async fn the_closing_task_is_dropped_at_each_await<R: Runtime>(rt: R) {
    let seed = rt.entropy();
    for polls in 0.. {
        assert!(polls < 10_000, "the run never finished");
        let cutting = CutTasks::wrap(&rt, polls);
        let (case, scope) = Case::new(&cutting, seed, None);
        let at = usize::try_from(rt.entropy() % 10).expect("the number should fit");
        let outcome = Cut::new(case.work(&rt, scope), at).await;
        case.settle(&rt, outcome, "gone").await;
        if !cutting.has_cut() {
            return;
        }
    }
}

/// One run of the body of a seed.
struct Case {
    ledger: Ledger,
    told: Receiver<Abandoned>,
    seed: u64,
    hangs: bool,
}

impl Case {
    /// With a time limit, some closes hang.
    fn new<R: Runtime>(rt: &R, seed: u64, limit: Option<Duration>) -> (Self, ResourceScope) {
        let (tell, told) = mpsc::channel::<Abandoned>();
        let mut scope = ResourceScope::new(rt).on_abandoned(move |report| {
            tell.send(report).expect("the receiver should be alive");
        });
        if let Some(limit) = limit {
            scope = scope.close_within(limit).expect("valid limit");
        }
        (Self { ledger: Ledger::default(), told, seed, hangs: limit.is_some() }, scope)
    }

    fn work<R: Runtime>(
        &self,
        rt: &R,
        scope: ResourceScope,
    ) -> impl Future<Output = Outcome<()>> + Send + use<R> {
        let (rt, ledger) = (rt.clone(), self.ledger.clone());
        let (chance, hangs) = (Chance::new(self.seed), self.hangs);
        async move { scope.run(async |scope| body(scope, &rt, &ledger, chance, hangs).await).await }
    }

    /// Waits for the report, and compares it with the ledger. `unfinished` is the expected report on
    /// closes
    /// that began and did not end.
    async fn settle<R: Runtime>(
        self,
        rt: &R,
        outcome: Option<Outcome<()>>,
        unfinished: &'static str,
    ) {
        let report = self.report(rt).await;
        match (&outcome, &report) {
            (Some(outcome), None) => self.ledger.told_errors(&outcome.close_errors),
            (Some(_), Some(report)) => {
                panic!("unexpected report of an abandoned scope: {report:?}")
            }
            (None, Some(report)) => {
                self.ledger.told_errors(&report.close_errors);
                report.closed.iter().for_each(|name| self.ledger.told_closed(name));
            }
            // No resource was left.
            (None, None) => {}
        }
        // An outcome lists only the resources that did not close.
        self.ledger.check(outcome.is_none(), unfinished);
    }

    /// The report, if there is one.
    async fn report<R: Runtime>(&self, rt: &R) -> Option<Abandoned> {
        let end = rt.now() + LONG;
        let mut report = None;
        loop {
            match self.told.try_recv() {
                Ok(told) => assert!(report.replace(told).is_none(), "the scope was reported twice"),
                Err(TryRecvError::Disconnected) => return report,
                Err(TryRecvError::Empty) => {
                    assert!(rt.now() < end, "timed out waiting for the report");
                }
            }
            rt.sleep(Duration::from_millis(1)).await;
        }
    }
}
