//! Webhooks whose outcomes go into a table, with the job's id as its primary key.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio_jobs::{JobState, Jobs};
use mtaio_sim::net::Host;

use super::simulated::{call, net, sim, simulate, sleep, store};
use crate::support::{Fault, MINUTE, SECOND, Service};

recipe!("examples/recipes/jobs_outcomes.rs", post);

/// Its errors contain NUL, as those that quote a response can.
const RECEIVER: Service = Service("\0 receiver");
const DATABASE: Service = Service("database");
const TIMEOUT: Duration = MINUTE;

// The error of each id.
thread_local!(static OUTCOMES: RefCell<BTreeMap<String, Option<String>>> = RefCell::default());

async fn post(_url: &str) -> Result<()> {
    call(RECEIVER, 0).await
}

fn jobs(rt: &impl mtaio::Runtime) -> Result<Jobs<PgPool>> {
    let jobs = Jobs::builder(rt, store()).defaults(|queue| queue.timeout(TIMEOUT));
    Ok(jobs.register(deliver).on_dead(record_failure).build()?)
}

fn start_worker() -> Result<Host> {
    let host = net().host("worker").restart();
    host.spawn(jobs(&host)?.workers(1, PgPool).into_future()).detach();
    Ok(host)
}

async fn push(id: &str) -> Result<()> {
    jobs(&sim())?.push(&Webhook("https://hooks.example".into())).id(id).await?;
    Ok(())
}

async fn state(id: &str) -> Result<JobState> {
    Ok(jobs(&sim())?.queue::<Webhook>()?.status(id).await?.state)
}

#[test]
fn a_crash_after_the_insert_leaves_one_row_and_the_job_still_ends() {
    simulate(async || {
        let mut worker = start_worker()?;
        for (id, expected) in [("delivered", JobState::Succeeded), ("rejected", JobState::Dead)] {
            let inserts = DATABASE.succeeded().len();
            DATABASE.start_incident(Fault::LoseResponse);
            push(id).await?;
            while DATABASE.succeeded().len() == inserts {
                sleep(SECOND).await;
            }
            worker.crash();
            assert_eq!(state(id).await?, JobState::Running);

            DATABASE.recover();
            worker = start_worker()?;
            sleep(5 * MINUTE).await;
            assert_eq!(DATABASE.succeeded().len(), inserts + 2, "the insert should run again");
            assert_eq!(state(id).await?, expected);
            RECEIVER.start_incident(Fault::Reject);
        }

        let outcomes = OUTCOMES.take();
        assert_eq!((outcomes.len(), &outcomes["delivered"]), (2, &None));
        assert!(outcomes["rejected"].as_ref().unwrap().contains("receiver rejects the call"));
        Ok(())
    });
}

#[test]
fn a_success_is_recorded_although_its_insert_fails_hangs_or_commits_late() {
    simulate(async || {
        start_worker()?;
        for fault in [Fault::Fail, Fault::Hang, Fault::CommitAfter(TIMEOUT + 30 * SECOND)] {
            let id = format!("{fault:?}");
            DATABASE.start_incident(fault);
            push(&id).await?;
            sleep(2 * MINUTE).await;

            DATABASE.recover();
            sleep(10 * MINUTE).await;
            assert_eq!(state(&id).await?, JobState::Succeeded, "{fault:?}");
            assert_eq!(OUTCOMES.take(), BTreeMap::from([(id, None)]));
        }
        Ok(())
    });
}

#[test]
fn a_stall_during_the_insert_leaves_one_row() {
    simulate(async || {
        let worker = start_worker()?;
        DATABASE.start_incident(Fault::CommitAfter(2 * SECOND));
        for id in ["first", "second"] {
            push(id).await?;
            sleep(SECOND).await;
            assert_eq!(state(id).await?, JobState::Running);
            worker.stall(5 * MINUTE);

            sleep(10 * MINUTE).await;
            assert_eq!(state(id).await?, JobState::Succeeded);
            assert_eq!(OUTCOMES.take(), BTreeMap::from([(id.to_owned(), None)]));
        }
        Ok(())
    });
}

#[test]
fn a_job_dies_without_a_row_if_its_hook_fails() {
    simulate(async || {
        start_worker()?;
        RECEIVER.start_incident(Fault::Reject);
        DATABASE.inject(Fault::Fail, 1..=1);
        push("rejected").await?;

        sleep(5 * MINUTE).await;
        assert_eq!(state("rejected").await?, JobState::Dead);
        assert!(OUTCOMES.take().is_empty(), "the page warns of this");
        Ok(())
    });
}

/// `extras/postgres/tests/postgres/give_up_if.rs` tests the real function.
mod mtaio_postgres {
    pub(super) const fn give_up_if_invalid(error: anyhow::Error) -> anyhow::Error {
        error
    }
}

mod sqlx {
    use anyhow::{Result, ensure};

    use super::{DATABASE, OUTCOMES, sim};

    #[derive(Clone)]
    pub(super) struct PgPool;

    /// An insert of an id and an error.
    pub(super) struct Query {
        ignores_conflicts: bool,
        values: Vec<Option<String>>,
    }

    pub(super) fn query(sql: &str) -> Query {
        Query { ignores_conflicts: sql.ends_with("on conflict do nothing"), values: Vec::new() }
    }

    impl Query {
        pub(super) fn bind<'a>(mut self, value: impl Into<Option<&'a str>>) -> Self {
            self.values.push(value.into().map(str::to_owned));
            self
        }

        pub(super) async fn execute(self, _pool: &PgPool) -> Result<()> {
            let [Some(id), error] = <[_; 2]>::try_from(self.values).unwrap() else {
                panic!("the id should not be null");
            };
            ensure!(!error.as_ref().is_some_and(|text| text.contains('\0')), "invalid text");
            let is_new = OUTCOMES.with_borrow(|outcomes| !outcomes.contains_key(&id));
            ensure!(is_new || self.ignores_conflicts, "duplicate key");

            let insert = move || {
                OUTCOMES.with_borrow_mut(|outcomes| {
                    outcomes.entry(id).or_insert(error);
                });
            };
            DATABASE.write_on(&sim(), 0, Box::new(insert)).await
        }
    }
}
