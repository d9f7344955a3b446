//! `RunReport::is_complete` tells a finished import from one that merely had no error.

use std::future::pending;

use anyhow::{Result, bail, ensure};
use futures::stream;
use mtaio::CancellationToken;
use mtaio::pipeline::{Emit, Parallel, RunEnd, Stage, Transform, pipeline};
use mtaio_sim::Sim;
use mtaio_test::ms;

async fn store(row: u32) -> Result<u32> {
    ensure!(row != 13, "invalid row");
    Ok(row)
}

#[test]
fn a_run_that_is_stopped_early_is_incomplete_without_an_error() {
    Sim::run(0, async |rt| {
        let import = pipeline::<anyhow::Error>().map(|row: u32| row).build().unwrap();
        let stop = CancellationToken::new();
        let run = import.run(&rt, stream::iter(0..5_000)).until(&stop);
        let run = run.for_each(async |row| {
            if row == 800 {
                stop.cancel();
            }
        });
        let report = run.await.into_result().unwrap();
        assert_eq!((report.delivered, report.is_complete()), (801, false));

        let report = import.run(&rt, stream::pending()).within(ms(10)).await;
        assert!(!report.into_result().unwrap().is_complete());
        assert!(import.run(&rt, stream::iter(0..5_000)).await.is_complete());
        assert!(import.run(&rt, stream::empty()).await.is_complete());
    });
}

#[test]
fn only_filtered_and_dead_lettered_items_leave_a_run_complete() {
    Sim::run(0, async |rt| {
        let start = pipeline::<anyhow::Error>;
        let rows = || stream::iter(0..20);

        let filtering = start().filter(|row: &u32| *row != 13).then(store).build().unwrap();
        assert!(filtering.run(&rt, rows()).await.is_complete());
        let keeping = start().then(store).try_dead_letter(async |_| anyhow::Ok(()), |_| true);
        assert!(keeping.build().unwrap().run(&rt, rows()).await.is_complete());

        assert!(
            !start()
                .then(store)
                .skip(|_| true)
                .build()
                .unwrap()
                .run(&rt, rows())
                .await
                .is_complete()
        );
        assert!(!start().then(store).build().unwrap().run(&rt, rows()).await.is_complete());

        let hang = async |_: u32| pending::<Result<()>>().await;
        let hanging = start().map_async(Parallel::unordered(32), hang).build().unwrap();
        let report = hanging.run(&rt, rows()).drain_within(ms(10)).await;
        assert_eq!((report.end, report.is_complete()), (RunEnd::Finished, false));
    });
}

/// Emits each row and the next one.
#[derive(Clone)]
struct Pair;

impl Transform<u32> for Pair {
    type Out = u32;
    type Err = anyhow::Error;

    async fn push(&mut self, row: u32, out: &mut Emit<u32>) -> Result<()> {
        out.emit(row);
        out.emit(row + 1);
        Ok(())
    }

    async fn finish(&mut self, _: &mut Emit<u32>) -> Result<()> {
        Ok(())
    }
}

#[test]
fn a_later_output_of_an_item_counts_too() {
    Sim::run(0, async |rt| {
        let start = || pipeline::<anyhow::Error>().transform(Pair).then(store);

        let report = start().skip(|_| true).build().unwrap().run(&rt, stream::iter([12])).await;
        assert_eq!((report.skipped, report.lost_outputs, report.is_complete()), (0, 1, false));

        let keeping = start().try_dead_letter(async |_| anyhow::Ok(()), |_| true).build().unwrap();
        let report = keeping.run(&rt, stream::iter([12])).await;
        assert_eq!((report.lost_outputs, report.is_complete()), (1, true));
    });
}

#[test]
fn a_stage_that_fails_to_flush_leaves_the_run_incomplete() {
    struct Buffered;

    impl Stage<u32> for Buffered {
        type Out = ();
        type Err = anyhow::Error;

        async fn process(&self, _: u32) -> Result<()> {
            Ok(())
        }

        async fn close(&self) -> Result<()> {
            bail!("disk full")
        }
    }

    Sim::run(0, async |rt| {
        let import = pipeline::<anyhow::Error>().then(Buffered).build().unwrap();
        let report = import.run(&rt, stream::iter(0..3)).await;
        assert_eq!((report.delivered, report.is_complete()), (3, false));
    });
}

/// Passes each row on, and fails to write its summary.
#[derive(Clone)]
struct Summary;

impl Transform<u32> for Summary {
    type Out = u32;
    type Err = anyhow::Error;

    async fn push(&mut self, row: u32, out: &mut Emit<u32>) -> Result<()> {
        out.emit(row);
        Ok(())
    }

    async fn finish(&mut self, _: &mut Emit<u32>) -> Result<()> {
        bail!("disk full")
    }
}

#[test]
fn a_skipped_error_of_the_final_flush_makes_a_run_incomplete() {
    Sim::run(0, async |rt| {
        let import = pipeline::<anyhow::Error>().transform(Summary).skip(|_| true).build().unwrap();
        let report = import.run(&rt, stream::iter(0..20)).await;
        assert_eq!((report.delivered, report.skipped, report.is_complete()), (20, 0, false));
    });
}
