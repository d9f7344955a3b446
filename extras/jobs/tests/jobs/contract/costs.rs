//! The cost of operations, in rows read or written. The memory and file stores share these numbers.

use std::time::Duration;

use mtaio::limit::Rate;
use mtaio_jobs::store::{Command, End, Ended, Filter, GroupQuery};
use mtaio_jobs::{JobState, MemoryStore, Priority};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use mtaio_test::is_soak;

use crate::support::direct::{DECADES, Direct, grouped, ids, job, job_with, replacing, start};

const FEW: usize = 100;

fn many() -> usize {
    if is_soak() { 1_000_000 } else { 3_000 }
}

async fn cost(store: &MemoryStore, work: impl Future) -> u64 {
    let before = store.row_operations();
    work.await;
    let cost = store.row_operations() - before;
    assert!(cost > 0);
    cost
}

/// The costs of the first two pages of each list, and of the lists of groups, with about this many jobs.
fn list_costs(jobs: usize) -> Vec<u64> {
    Sim::run(0, |rt| async move {
        let store = MemoryStore::new();
        let queue = Direct::new(&rt, store.clone());
        let each = 0..jobs / 5;
        queue.push(each.clone().map(|id| job(&format!("done {id}")))).await;
        queue.drain(1_000).await;
        queue.push(each.clone().map(|id| job(&format!("running {id}")))).await;
        queue.take(jobs).await;
        queue
            .push(
                each.clone().map(|id| job_with(&format!("later {id}"), |job| job.delay = DECADES)),
            )
            .await;
        queue.push(each.clone().map(|id| grouped(&format!("member {id}"), "large"))).await;
        queue.push(each.map(|id| grouped(&format!("single {id}"), &id.to_string()))).await;

        let states = [JobState::Waiting, JobState::Delayed, JobState::Running, JobState::Succeeded];
        let group = Filter::Group { name: "large".to_owned(), state: None };
        let mut costs = Vec::new();
        for filter in states.map(Filter::State).into_iter().chain([group]) {
            let mut after = None;
            for _ in 0..2 {
                let read = async {
                    let page = queue.list(filter.clone(), after.take(), 8).await;
                    assert_eq!(page.jobs.len(), 8, "{filter:?}");
                    after = page.next;
                };
                costs.push(cost(&store, read).await);
            }
        }
        costs.push(cost(&store, queue.store.groups(&queue.info, GroupQuery::Busiest(8))).await);
        costs
    })
}

#[test]
fn a_page_costs_the_same_with_many_jobs() {
    assert_eq!(list_costs(many()), list_costs(FEW));
}

#[test]
fn a_page_without_matches_looks_at_a_bounded_number_of_jobs() {
    Sim::run(0, |rt| async move {
        let store = MemoryStore::new();
        let queue = Direct::new(&rt, store.clone());
        queue.push((0..2_500).map(|id| grouped(&id.to_string(), "large"))).await;
        queue
            .push([job_with("later", |job| {
                (job.group, job.delay) = (Some("large".into()), DECADES);
            })])
            .await;
        let filter = Filter::Group { name: "large".to_owned(), state: Some(JobState::Delayed) };
        let (mut after, mut pages) = (None, Vec::new());
        while after.is_some() || pages.is_empty() {
            let read = async {
                let page = queue.list(filter.clone(), after.take(), 10).await;
                pages.push(page.jobs.len());
                after = page.next;
            };
            assert!(cost(&store, read).await < 2_100);
        }
        assert_eq!(pages, [0, 0, 1]);
    });
}

#[derive(Clone, Copy, Debug)]
enum Obstacle {
    Pause,
    Delay,
    Cap,
    /// All of the group's jobs wait for a retry.
    Failures,
}

/// The cost of ten jobs of other groups, beside a group with this many jobs that can't run.
fn cost_beside(obstacle: Obstacle, jobs: usize) -> u64 {
    Sim::run(0, |rt| async move {
        let store = MemoryStore::new();
        let queue = Direct::with(&rt, store.clone(), |builder| builder.max_running_per_group(1));
        queue.push((0..jobs).map(|id| grouped(&id.to_string(), "large"))).await;
        match obstacle {
            Obstacle::Pause => queue.control(Command::PauseGroup("large".to_owned())).await,
            Obstacle::Delay => {
                queue.control(Command::DelayGroup("large".to_owned(), DECADES)).await;
            }
            Obstacle::Cap => assert_eq!(queue.take(2).await.len(), 1),
            Obstacle::Failures => {
                let uncapped = Direct::new(&rt, store.clone());
                let failed = uncapped
                    .take(jobs)
                    .await
                    .into_iter()
                    .map(|job| Ended::new(start(&job), End::failed("no", DECADES)));
                uncapped.store.take(&uncapped.info, failed.collect(), 0).await.unwrap();
            }
        }
        let others = async {
            queue.push((0..5).map(|id| grouped(&format!("small {id}"), "small"))).await;
            queue.push((0..5).map(|id| job(&format!("plain {id}")))).await;
            assert_eq!(queue.drain(4).await.len(), 10);
        };
        cost(&store, others).await
    })
}

#[test]
fn a_blocked_group_with_many_jobs_does_not_slow_the_others() {
    for (obstacle, jobs) in [
        (Obstacle::Pause, many()),
        (Obstacle::Delay, many() / 10),
        (Obstacle::Cap, many() / 10),
        (Obstacle::Failures, many() / 10),
    ] {
        assert_eq!(cost_beside(obstacle, jobs), cost_beside(obstacle, 2), "{obstacle:?}");
    }
}

/// The cost of pushing, taking and finishing a job.
fn cost_per_job(jobs: usize, groups: usize) -> f64 {
    Sim::run(0, |rt| async move {
        let store = MemoryStore::new();
        let queue = Direct::new(&rt, store.clone());
        let work = async {
            queue
                .push((0..jobs).map(|id| grouped(&id.to_string(), &(id % groups).to_string())))
                .await;
            assert_eq!(queue.counts().await.groups, groups as u64);
            assert_eq!(queue.drain(32).await.len(), jobs);
        };
        cost(&store, work).await as f64 / jobs as f64
    })
}

#[test]
fn a_job_costs_the_same_with_10_000_groups() {
    let jobs = if is_soak() { 200_000 } else { 10_000 };
    let (one, many) = (cost_per_job(1_000, 1), cost_per_job(jobs, 10_000));
    assert!(many <= 1.1 * one, "{many} row operations per job, against {one} with one group");
}

/// Four operations for the push, six for the take and five for the outcome.
#[test]
fn a_plain_job_pays_nothing_for_features_that_it_does_not_use() {
    Sim::run(0, |rt| async move {
        let store = MemoryStore::new();
        let queue = Direct::new(&rt, store.clone());
        let work = async {
            queue.push((0..1_000).map(|id| job(&id.to_string()))).await;
            queue.drain(1_000).await;
        };
        assert_eq!(cost(&store, work).await / 1_000, 15);
    });
}

#[test]
fn a_step_costs_the_same_after_many_steps() {
    Sim::run(0, |rt| async move {
        let store = MemoryStore::new();
        let queue = Direct::new(&rt, store.clone());
        let attempt = queue.begin(job("a")).await;
        queue.step(&attempt, "first", b"value").await;
        let second = cost(&store, queue.step(&attempt, "second", b"value")).await;
        for number in 0..1_000 {
            assert_eq!(
                cost(&store, queue.step(&attempt, &number.to_string(), b"value")).await,
                second
            );
        }
    });
}

#[test]
fn finished_jobs_and_empty_groups_leave_no_rows() {
    const MINUTE: Duration = Duration::from_mins(1);
    Sim::run(0, |rt| async move {
        let store = MemoryStore::new();
        let queue = Direct::with(&rt, store.clone(), |builder| {
            builder.rate_per_group(Rate::per_second(1).unwrap()).burst_per_group(10)
        });
        // A pause adds the row with the format, which stays.
        queue.control(Command::Pause).await;
        queue.control(Command::Resume).await;
        let empty = store.rows();

        let full = |id: &str| {
            job_with(id, |job| {
                (job.key, job.group) = (Some(id.to_owned()), Some(id.to_owned()));
                (job.priority, job.attributes, job.remember) = (Priority::High, vec![1], MINUTE);
            })
        };
        for (id, end) in [("result", End::succeeded("7")), ("dead", End::given_up("no"))] {
            let attempt = queue.begin(full(id)).await;
            queue.step(&attempt, "", b"cursor").await;
            queue.end(&attempt, end).await;
        }
        queue.cancel("dead").await;
        let attempt = queue.begin(full("replaced")).await;
        queue.step(&attempt, "step", b"value").await;
        let mut successor = replacing("replaced", "");
        successor.remember = MINUTE;
        queue.push([successor, full("waiting")]).await;
        queue.end(&attempt, End::Finished).await;
        assert_eq!(ids(&queue.drain(2).await), ["waiting", "replaced"]);
        queue.control(Command::PauseGroup("paused".to_owned())).await;
        queue.control(Command::ResumeGroup("paused".to_owned())).await;
        queue.control(Command::DelayGroup("delayed".to_owned(), MINUTE)).await;
        assert!(store.rows() > empty);

        rt.sleep(2 * MINUTE).await;
        let counts = queue.counts().await;
        assert_eq!((store.rows(), counts.groups, counts.blocked_groups), (empty, 0, 0));
    });
}
