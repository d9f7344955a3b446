//! With `batch_calls`, kinds take turns during a backlog.

use std::time::Duration;

use mtaio::{CancellationToken, Task};
use mtaio_jobs::{Jobs, RunReport};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::scaled;

use super::backlog::{
    DISTANT, HANGS, Lengths, MILLISECOND, POSTGRES, Server, Shape, explore, shapes, spread,
    wait_for_starts,
};
use super::{App, Fault, HIGH, K, LOW, Work, push, push_each, work};

/// Returns jobs that take `millis` on average.
fn quick(millis: u32, count: usize) -> impl Iterator<Item = Work> {
    (0..count).map(move |index| Work((millis * MILLISECOND).mul_f64(0.5 + spread(index)), None))
}

fn start(sim: &Sim, jobs: &Jobs<App>, workers: usize) -> (App, Task<RunReport>) {
    let app = App::new(sim);
    (app.clone(), sim.spawn(jobs.workers(workers, app).batch_calls().into_future()))
}

fn starts_of(app: &App, kind: usize) -> usize {
    app.log().starts.iter().filter(|(started, _)| *started == kind).count()
}

#[test]
fn batching_saves_a_third_of_the_takes() {
    explore(scaled(3), async |sim| {
        let lengths = Lengths::LongTailed(10);
        let shape = Shape { take_time: POSTGRES, workers: 16, kinds: 5, lengths };
        let plain = shape.measure(&sim, 400, true).await.takes_per_job;
        let batched = shape.measure_batched(&sim, 400).await.takes_per_job;
        assert!(batched < plain * 2.0 / 3.0, "{batched}, against {plain}");
    });
}

#[test]
fn batching_slows_no_backlog_by_a_tenth() {
    // Without all seeds, this checks every eleventh shape.
    let step = if scaled(5) == 5 { 1 } else { 11 };
    for shape in shapes().into_iter().step_by(step) {
        let compared = Explore::new().allow_leaks().run_seed(0, async |sim| {
            let count = 150 + 6 * shape.workers;
            let plain = shape.measure(&sim, count, true).await.time;
            let batched = shape.measure_batched(&sim, count).await.time;
            assert!(batched < plain * 11 / 10, "{shape:?}: {batched:?}, not {plain:?}");
        });
        compared.unwrap();
    }
}

#[test]
fn a_kind_keeps_a_worker_when_all_others_begin_to_hang() {
    let pools: [(&[usize], _); 5] = [
        (&[0, 1, 2, 3, 4], 16),
        (&[0, 1, 2, 3, 4], 5),
        (&[HIGH, LOW], 16),
        (&[0, 1], 16),
        (&[0, 1], 2),
    ];
    for (kinds, workers) in pools {
        let (&healthy, others) = kinds.split_last().unwrap();
        for millis in [0, 5, 20] {
            explore(scaled(5), async |sim| {
                let jobs = Server::new(&sim, POSTGRES).jobs();
                let before_outage = 20 + (sim.entropy() % 15) as usize;
                for &kind in others {
                    push_each(&jobs, kind, quick(millis, before_outage)).await;
                    push(&jobs, kind, HANGS, 40).await;
                }
                push_each(&jobs, healthy, quick(millis, 120)).await;

                let (app, _workers) = start(&sim, &jobs, workers);
                sim.sleep(Duration::from_secs(5)).await;
                assert_eq!(starts_of(&app, healthy), 120, "{kinds:?} on {workers} workers");
                assert_eq!(
                    app.log().running.iter().sum::<usize>(),
                    workers,
                    "no worker should idle"
                );
            });
        }
    }
}

#[test]
fn kinds_get_the_shares_of_their_priorities() {
    explore(scaled(5), async |sim| {
        let jobs = Server::new(&sim, POSTGRES).jobs();
        let shares = [(HIGH, 16), (0, 4), (1, 4), (LOW, 1)];
        for (kind, share) in shares {
            push_each(&jobs, kind, quick(10, 50 * share + 25)).await;
        }
        let (app, _workers) = start(&sim, &jobs, 25);
        wait_for_starts(&sim, &app, 30 * 25).await;

        for (kind, share) in shares {
            let count = starts_of(&app, kind);
            assert!((22 * share..=40 * share).contains(&count), "kind {kind} started {count} jobs");
        }
    });
}

#[test]
fn a_rare_kind_waits_for_no_turn() {
    explore(scaled(20), async |sim| {
        let jobs = Server::steady(&sim, POSTGRES).jobs();
        for kind in 0..4 {
            push(&jobs, kind, work(0), 80).await;
        }
        let (app, _workers) = start(&sim, &jobs, 16);
        wait_for_starts(&sim, &app, 50 + (sim.entropy() % 50) as usize).await;

        push(&jobs, 5, work(0), 1).await;
        sim.sleep(2 * POSTGRES + MILLISECOND).await;
        assert_eq!(starts_of(&app, 5), 1);
    });
}

#[test]
fn an_outcome_waits_at_most_25_ms_for_a_turn() {
    explore(scaled(10), async |sim| {
        let jobs = Server::steady(&sim, DISTANT).jobs();
        push(&jobs, 0, work(0), 50).await;
        push_each(&jobs, 1, [work(0), work(0), HANGS]).await;
        let (app, _workers) = start(&sim, &jobs, 1);
        while starts_of(&app, 1) < 3 {
            sim.sleep(MILLISECOND).await;
        }
        assert_eq!(app.log().running[1], 1, "the hanging job should hold the only worker");

        let (_, ended_at) = *app.log().starts.iter().rfind(|(kind, _)| *kind == 0).unwrap();
        sim.sleep_until(ended_at + DISTANT + 26 * MILLISECOND).await;
        assert_eq!(jobs.queue::<K<0>>().unwrap().counts().await.unwrap().running, 0);
    });
}

#[test]
fn each_job_succeeds_once_despite_failures_caps_and_a_shutdown() {
    explore(scaled(20), async |sim| {
        let workers = 1 + (sim.entropy() % 16) as usize;
        let cap = 1 + sim.entropy() % 12;
        let jobs = Server::new(&sim, POSTGRES).builder(true);
        let jobs = jobs.defaults(move |queue| queue.max_running(cap)).build().unwrap();
        for (kind, millis) in [(0, 0), (1, 20), (HIGH, 100), (LOW, 5)] {
            push(&jobs, kind, Work(MILLISECOND, Some(Fault::Fails)), 2).await;
            push_each(&jobs, kind, quick(millis, 38)).await;
        }

        let app = App::new(&sim);
        let stop = CancellationToken::new();
        let pool = || jobs.workers(workers, app.clone()).batch_calls();
        let first = sim.spawn(pool().until(&stop).into_future());
        wait_for_starts(&sim, &app, (sim.entropy() % 100) as usize).await;
        stop.cancel();
        let first = first.await.unwrap().into_result().unwrap();
        let second = pool().until_empty().await.into_result().unwrap();

        assert_eq!((first.succeeded + second.succeeded, first.unconfirmed), (160, 0));
        assert_eq!(app.log().starts.len(), 168);
        assert!(app.log().peak <= workers);
    });
}

#[test]
fn batching_keeps_the_pace_of_few_kinds_and_beside_slow_jobs() {
    async fn measure(sim: &Sim, kinds: &[usize], slow_jobs: usize, batches: bool) -> Duration {
        let jobs = Server::new(sim, POSTGRES).jobs();
        push(&jobs, 5, work(20), slow_jobs).await;
        let app = App::new(sim);
        let workers = jobs.workers(16, app.clone());
        let workers = if batches { workers.batch_calls() } else { workers };
        let _workers = sim.spawn(workers.into_future());
        sim.sleep(DISTANT).await;

        for &kind in kinds {
            push(&jobs, kind, work(0), 200).await;
        }
        let began = sim.now();
        wait_for_starts(sim, &app, 200).await;
        sim.now() - began
    }

    let pools: [(&[usize], _); 4] =
        [(&[0, 1], 0), (&[0, HIGH], 0), (&[0, 1, 2], 0), (&[0, 1, 2], 10)];
    for (kinds, slow_jobs) in pools {
        explore(scaled(2), async |sim| {
            let plain = measure(&sim, kinds, slow_jobs, false).await;
            let batched = measure(&sim, kinds, slow_jobs, true).await;
            assert!(batched < plain * 11 / 10, "{kinds:?}: {batched:?}, not {plain:?}");
        });
    }
}
