//! Warnings about pipelines and retries that don't wait for an outage to end.

use anyhow::{Result, ensure};
use futures::stream;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Batch, Emit, Parallel, RunReport, Transform, pipeline};
use mtaio::policy::{CircuitBreaker, Policy, PolicySettings, Retry, UnlessPermanent};
use mtaio::{GiveUp, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::logged;

/// Returns the fields of the warnings about skipped items.
fn skip_warnings(lines: &[String]) -> Vec<&str> {
    let fields = lines.iter().filter_map(|line| line.split_once("has `wait_for_breaker()` "));
    fields.map(|(_, fields)| fields).collect()
}

fn ignored_warnings(lines: &[String]) -> usize {
    lines.iter().filter(|line| line.contains("`wait_for_breaker` works only in a policy")).count()
}

/// Imports 2,000 rows into a database that is down for a second.
async fn import(rt: &Sim, policy: Policy<anyhow::Error>) -> RunReport<anyhow::Error> {
    let outage = rt.now() + ms(100)..rt.now() + ms(1_100);
    let clock = rt.clone();
    let insert = async move |_| {
        clock.sleep(ms(10)).await;
        ensure!(!outage.contains(&clock.now()), "connection refused");
        Ok(())
    };
    let store = async move |_: u32| policy.run(insert.clone()).await.flatten_err();

    let import = pipeline::<anyhow::Error>().map_async(Parallel::unordered(32), store);
    import.named("store").skip(|_| true).build().unwrap().run(rt, stream::iter(0..2_000)).await
}

#[test]
fn skipping_behind_an_open_breaker_warns_once() {
    let (lines, _) = logged(async |rt: Sim| {
        let policy = Policy::builder(&rt).settings(&PolicySettings::default(), UnlessPermanent);
        let report = import(&rt, policy.unwrap().build().unwrap()).await;
        assert!(report.skipped > 1_000, "{report:?}");
    });
    assert_eq!(skip_warnings(&lines), ["stage=\"store\" skipped=100"]);
}

#[test]
fn a_policy_that_waits_for_its_breaker_skips_nothing() {
    let (lines, _) = logged(async |rt: Sim| {
        let retry = Retry::builder().unlimited_attempts().unless_permanent().wait_for_breaker();
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        let policy = Policy::builder(&rt)
            .retry(retry.build().unwrap())
            .breaker_with(&breaker, |error: &anyhow::Error| !GiveUp::is_in(error.as_ref()))
            .timeout(ms(10_000));
        assert!(import(&rt, policy.build().unwrap()).await.is_complete());
    });
    assert!(lines.iter().any(|line| line.contains("a circuit breaker opened")));
    assert_eq!((skip_warnings(&lines).len(), ignored_warnings(&lines)), (0, 0));
}

/// Accepts every hundredth row.
fn check(row: u32) -> Result<u32> {
    ensure!(row % 100 == 99, "invalid row");
    Ok(row)
}

/// Emits nothing, even for the rows that it accepts.
#[derive(Clone)]
struct Check;

impl Transform<u32> for Check {
    type Out = u32;
    type Err = anyhow::Error;

    async fn push(&mut self, row: u32, _: &mut Emit<u32>) -> Result<()> {
        check(row).map(drop)
    }

    async fn finish(&mut self, _: &mut Emit<u32>) -> Result<()> {
        Ok(())
    }
}

#[test]
fn each_run_warns_of_a_hundred_skips_in_a_row_in_any_kind_of_stage() {
    for (step, expected) in [(1, 0), (2, 6)] {
        let (lines, _) = logged(async |rt: Sim| {
            let start = pipeline::<anyhow::Error>;
            let check_each = async |rows: Vec<u32>| Vec::from_iter(rows.into_iter().map(check));
            let plain = start().then(async |row| check(row)).skip(|_| true).build().unwrap();
            let each =
                start().batch_each(Batch::size(30), check_each).skip(|_| true).build().unwrap();
            let transform = start().transform(Check).skip(|_| true).build().unwrap();

            let rows = || stream::iter((0..1_000).step_by(step));
            for _ in 0..2 {
                assert!(plain.run(&rt, rows()).await.skipped >= 500);
                assert!(each.run(&rt, rows()).await.skipped >= 500);
                assert!(transform.run(&rt, rows()).await.skipped >= 500);
            }
        });
        assert_eq!(skip_warnings(&lines).len(), expected, "{lines:#?}");
    }
}

#[test]
fn a_skipped_batch_counts_as_its_items_and_dead_letters_do_not_count() {
    let (lines, _) = logged(async |rt: Sim| {
        let insert = async |rows: Vec<u32>| check(rows[0]);
        let start = || pipeline::<anyhow::Error>().batch(Batch::size(60), insert).named("insert");
        let skipping = start().skip(|_| true).build().unwrap();
        assert_eq!(skipping.run(&rt, stream::iter(0..600)).await.skipped, 600);

        let keeping = start().try_dead_letter(async |_| anyhow::Ok(()), |_| true).build().unwrap();
        assert_eq!(keeping.run(&rt, stream::iter(0..600)).await.dead_lettered, 600);
    });
    assert_eq!(skip_warnings(&lines), ["stage=\"insert\" skipped=120"]);
}

#[test]
fn a_run_warns_of_the_items_that_it_drops_behind_a_failure() {
    let (lines, _) = logged(async |rt: Sim| {
        let clock = rt.clone();
        let store = async move |row: u32| {
            clock.sleep(ms(1)).await;
            check(row)
        };
        let import = pipeline::<anyhow::Error>().map_async(Parallel::ordered(8), store);
        let import = import.named("store").build().unwrap();

        assert_eq!(import.run(&rt, stream::iter(0..1)).await.failed, 1);
        let run = || import.run(&rt, stream::iter([0, 99, 199, 299]));
        assert_eq!(run().finish_after_failure().await.delivered, 3);
        assert_eq!(run().abort_at_failure().await.delivered, 0);
        assert_eq!(run().await.unprocessed, 3);
    });
    let fields = lines.iter().filter_map(|line| line.split_once("call `finish_after_failure()` "));
    assert_eq!(Vec::from_iter(fields.map(|(_, fields)| fields)), ["stage=\"store\" dropped=3"]);
}

#[test]
fn wait_for_breaker_warns_once_outside_a_policy() {
    let (lines, _) = logged(async |rt: Sim| {
        let retry = || Retry::builder().wait_for_breaker().any_error().build().unwrap();
        let alone = retry();
        for _ in 0..3 {
            alone.clone().run(&rt, async |_| check(0)).await.unwrap_err();
        }

        let wrapped = retry().wrap(&rt, async |row: u32| check(row));
        wrapped(0).await.unwrap_err();
        wrapped(1).await.unwrap_err();

        let stage = pipeline::<anyhow::Error>().then(async |row| check(row)).retry(&rt, retry());
        assert_eq!(
            stage.skip(|_| true).build().unwrap().run(&rt, stream::iter(0..9)).await.skipped,
            9
        );

        let check_each = async |rows: Vec<u32>| Vec::from_iter(rows.into_iter().map(check));
        let each = pipeline::<anyhow::Error>().batch_each(Batch::size(3), check_each);
        let each = each.retry(&rt, retry()).skip(|_| true).build().unwrap();
        assert_eq!(each.run(&rt, stream::iter(0..9)).await.skipped, 9);
    });
    assert_eq!(ignored_warnings(&lines), 4);

    let (lines, _) = logged(async |rt: Sim| {
        let waiting = Retry::builder().wait_for_breaker().any_error().build().unwrap();
        waiting.run(&rt, async |_| check(99)).await.unwrap();
        Retry::builder()
            .any_error()
            .build()
            .unwrap()
            .run(&rt, async |_| check(0))
            .await
            .unwrap_err();
    });
    assert_eq!(ignored_warnings(&lines), 0);
}
