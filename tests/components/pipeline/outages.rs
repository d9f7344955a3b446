//! Only invalid items and panics are skipped or dead-lettered. An outage fails the item.

use std::assert_matches;
use std::io::{self, ErrorKind};

use futures_util::stream;
use mtaio::Runtime;
use mtaio::pipeline::{
    Batch, Emit, Letter, Parallel, PipelineError, RunReport, Transform, pipeline,
};
use mtaio_test::on_every_runtime;

use crate::pipeline::{Record, assert_conserved};

on_every_runtime!(
    seeds = 10;
    an_outage_ends_a_run_that_skips_invalid_items,
    an_outage_ends_a_run_that_keeps_dead_letters,
    a_panic_is_skipped_without_asking_is_invalid,
    an_item_fails_with_its_own_error_if_is_invalid_panics,
);

/// Row 3 is invalid, and the database goes down before row 60.
async fn insert(row: u32) -> io::Result<u32> {
    match row {
        3 => Err(ErrorKind::InvalidData.into()),
        60.. => Err(ErrorKind::ConnectionRefused.into()),
        _ => Ok(row),
    }
}

async fn insert_each(rows: Vec<u32>) -> Vec<io::Result<u32>> {
    futures_util::future::join_all(rows.into_iter().map(insert)).await
}

#[derive(Clone)]
struct Insert;

impl Transform<u32> for Insert {
    type Out = u32;
    type Err = io::Error;

    async fn push(&mut self, row: u32, out: &mut Emit<u32>) -> io::Result<()> {
        out.emit(insert(row).await?);
        Ok(())
    }

    async fn finish(&mut self, _: &mut Emit<u32>) -> io::Result<()> {
        Ok(())
    }
}

fn is_invalid(error: &io::Error) -> bool {
    error.kind() == ErrorKind::InvalidData
}

#[track_caller]
fn assert_failed_with(report: RunReport<io::Error>, kind: ErrorKind) {
    assert_conserved(&report);
    assert_eq!(report.failed, 1);
    let error = report.into_result().expect_err("the run should fail");
    assert_matches!(&error, PipelineError::Failed { error, .. } if error.kind() == kind);
}

async fn an_outage_ends_a_run_that_skips_invalid_items<R: Runtime>(rt: R) {
    let begin = pipeline::<io::Error>;
    let rows = || stream::iter(0..100);
    let one = begin().then(insert).skip(|error| error.kind() == ErrorKind::InvalidData);
    let many = begin().map_async(Parallel::ordered(4), insert).skip(is_invalid);
    let each = begin().batch_each(Batch::size(7), insert_each).skip(is_invalid);
    let transform = begin().transform(Insert).skip(is_invalid);

    for report in [
        one.build().unwrap().run(&rt, rows()).await,
        many.build().unwrap().run(&rt, rows()).await,
        each.build().unwrap().run(&rt, rows()).await,
        transform.build().unwrap().run(&rt, rows()).await,
    ] {
        assert_eq!((report.delivered, report.skipped), (59, 1));
        assert_failed_with(report, ErrorKind::ConnectionRefused);
    }
}

async fn an_outage_ends_a_run_that_keeps_dead_letters<R: Runtime>(rt: R) {
    let letters = Record::default();
    let kept = letters.clone();
    let keep = async move |letter: Letter<u32, io::Error>| {
        kept.push(letter.item);
        io::Result::Ok(())
    };
    let begin = pipeline::<io::Error>;
    let one = begin().then(insert).try_dead_letter(keep.clone(), is_invalid);
    let each = begin().batch_each(Batch::size(7), insert_each).try_dead_letter(keep, is_invalid);

    for report in [
        one.build().unwrap().run(&rt, stream::iter(0..100)).await,
        each.build().unwrap().run(&rt, stream::iter(0..100)).await,
    ] {
        assert_eq!((report.delivered, report.dead_lettered), (59, 1));
        assert_failed_with(report, ErrorKind::ConnectionRefused);
    }
    assert_eq!(letters.all(), [3, 3]);
}

async fn a_panic_is_skipped_without_asking_is_invalid<R: Runtime>(rt: R) {
    let fragile = async |row: u32| if row == 1 { panic!("on purpose") } else { insert(row).await };
    let import = pipeline::<io::Error>().then(fragile).skip(|_| false).build().unwrap();

    let report = import.run(&rt, stream::iter(0..3)).await.into_result().unwrap();
    assert_eq!((report.delivered, report.skipped), (2, 1));
}

async fn an_item_fails_with_its_own_error_if_is_invalid_panics<R: Runtime>(rt: R) {
    let import = pipeline::<io::Error>().then(insert).skip(|_| panic!("on purpose"));

    let report = import.build().unwrap().run(&rt, stream::iter(0..10)).await;
    assert_eq!((report.delivered, report.skipped), (3, 0));
    assert_failed_with(report, ErrorKind::InvalidData);
}
