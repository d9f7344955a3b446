use std::time::Duration;

use mtaio::batch::{BatchWriter, BatchWriterBuilder};
use mtaio::time::Backoff;
use mtaio_sim::Sim;

use crate::config::table::{NO_PERIODS, SOME, Table};

pub(crate) fn refuse(rt: &Sim, table: &mut Table) {
    let builder = || BatchWriter::builder(rt, 100);
    let build = |builder: BatchWriterBuilder<u32>| {
        builder.build(async |_: Vec<u32>| Ok::<_, String>(()), |_| false)
    };

    table.each("batch::BatchWriter::builder", "max_size", [0_usize], SOME, |n| {
        build(BatchWriter::builder(rt, n))
    });
    let bounded = "a smaller size, or `max_pending` or `max_pending_weight` to be set too";
    table.each("batch::BatchWriter::builder", "max_size", [usize::MAX], bounded, |n| {
        build(BatchWriter::builder(rt, n))
    });
    build(BatchWriter::builder(rt, usize::MAX).max_weight(1_000, |_| 1)).unwrap();
    for of in ["batch::BatchWriterBuilder::max_pending", "batch::BatchWriterBuilder::build"] {
        table.each(of, "max_pending", [0_usize], SOME, |n| build(builder().max_pending(n)));
    }
    table.each("batch::BatchWriterBuilder::max_weight", "max_weight", [0_usize], SOME, |n| {
        build(builder().max_weight(n, |_| 1))
    });

    let of = "batch::BatchWriterBuilder::max_pending_weight";
    table.each(of, "max_pending_weight", [0_usize], SOME, |n| {
        build(builder().max_weight(1, |_| 1).max_pending_weight(n))
    });
    table.each(of, "max_pending_weight", [1, usize::MAX], "`max_weight` to be set too", |n| {
        build(builder().max_pending_weight(n))
    });

    table.period("batch::BatchWriterBuilder::max_delay", "max_delay", |d| {
        build(builder().max_delay(d))
    });
    table.period("batch::BatchWriterBuilder::timeout", "timeout", |d| build(builder().timeout(d)));
    let too_long = NO_PERIODS.into_iter().filter(|time| !time.is_zero());
    let of = "batch::BatchWriterBuilder::max_retry_time";
    table.each(of, "max_retry_time", too_long, "at most 100 years", |d| {
        build(builder().max_retry_time(d))
    });

    let backoff = Backoff::exponential(Duration::from_secs(1)).with_factor(0);
    assert_eq!(build(builder().backoff(backoff)).unwrap_err().field(), "factor");
}
