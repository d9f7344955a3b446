//! After a failure, the committed items are always a prefix of the input.

use futures_util::stream;
use mtaio::pipeline::{Batch, Emit, Letter, Parallel, Transform, pipeline};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{WORKER, done_or_dropped, ms, on_every_runtime, survives};

use super::{Record, assert_conserved};

on_every_runtime!(seeds = 10; no_stage_lets_an_item_pass_a_failed_one);

const FAILURE_SITES: u64 = 7;

/// Emits each item, and then fails for one of them.
#[derive(Clone)]
struct Forward(Option<u64>);

impl Transform<u64> for Forward {
    type Out = u64;
    type Err = String;

    async fn push(&mut self, n: u64, out: &mut Emit<u64>) -> Result<(), String> {
        out.emit(n);
        if self.0 == Some(n) { Err(n.to_string()) } else { Ok(()) }
    }

    async fn finish(&mut self, _: &mut Emit<u64>) -> Result<(), String> {
        Ok(())
    }
}

/// Imports 20 lines, of which `bad` fails at one site.
async fn import<R: Runtime>(rt: R, site: u64, bad: u64) {
    let check = move |at, n: u64| if (at, n) == (site, bad) { Err(n.to_string()) } else { Ok(n) };
    let slow = |at| {
        let rt = rt.clone();
        async move |n: u64| {
            rt.sleep(ms(rt.entropy() % 3)).await;
            check(at, n)
        }
    };
    let import = pipeline::<String>()
        .map_async(Parallel::ordered(4), slow(0))
        .buffer(3)
        .map(move |n| check(1, n).expect("on purpose"))
        .transform(Forward((site == 2).then_some(bad)))
        .batch_each(Batch::size(3), async move |batch: Vec<u64>| {
            batch.into_iter().map(|n| check(3, n)).collect::<Vec<_>>()
        })
        .map_async(Parallel::ordered(3), slow(4))
        .try_dead_letter(async |_: Letter<u64, String>| Err("disk full"), |_| true)
        .then(slow(5))
        .build()
        .expect("valid settings");

    let committed = Record::default();
    let record = committed.clone();
    let clock = rt.clone();
    let run = import.run(&rt, stream::iter(0..20));
    let report = run
        .for_each(async move |n| {
            clock.sleep(ms(1)).await;
            record.push(check(6, n).expect("on purpose"));
        })
        .await;

    assert_eq!(committed.all(), Vec::from_iter(0..bad), "site {site}");
    assert_eq!((report.delivered, report.failed), (bad, 1), "{report:?}");
    assert_eq!(report.unprocessed, report.taken - bad - 1);
    assert_conserved(&report);
}

async fn no_stage_lets_an_item_pass_a_failed_one<R: Runtime>(rt: R) {
    for site in 0..FAILURE_SITES {
        import(rt.clone(), site, 4).await;
    }
}

#[test]
fn commits_are_a_prefix_under_any_schedule() {
    survives(|rt| async move {
        let import = import(rt.clone(), rt.entropy() % FAILURE_SITES, rt.entropy() % 8);
        done_or_dropped(rt.spawn_named(WORKER, import).await);
    });
}

#[test]
fn nothing_starts_after_a_failure_and_the_earliest_item_is_reported() {
    Sim::run(0, |rt| async move {
        let started = Record::default();
        let record = started.clone();
        let clock = rt.clone();
        let import = pipeline::<u64>()
            .map(|n: u64| n)
            .buffer(10)
            .map_async(Parallel::ordered(4), async move |n: u64| {
                record.push(n);
                clock.sleep(ms(10 - n)).await;
                if n == 1 || n == 3 { Err(n) } else { Ok(n) }
            })
            .build()
            .unwrap();

        let (out, report) = import.run(&rt, stream::iter(0..7)).collect().await;
        assert_eq!((out, started.all()), (vec![0], vec![0, 1, 2, 3]));
        assert_eq!((report.failed, report.unprocessed), (2, 4));
        assert_eq!(report.error.and_then(|error| error.into_failed()), Some(1));

        let (out, _) = import.run(&rt, stream::iter(0..7)).finish_after_failure().collect().await;
        assert_eq!(out, [0, 2, 4, 5, 6], "the items in flight should finish");
    });
}
