//! The memory that a writer keeps after a peak, and how its time grows with the work.

use std::sync::Arc;

use allocation_counter::measure;
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use mtaio::RuntimeExt;
use mtaio::batch::BatchWriter;
use mtaio_sim::Sim;
use mtaio_test::{grows_with_the_work, ms};
use mtaio_tokio::Tokio;

use super::{HOUR, SECOND};

const BACKLOG: usize = 200_000;

/// About a page for each of the writer's lists, and the runtime's own growth.
const REMAINS: i64 = 20_000;

fn writer(rt: &impl mtaio::Runtime, max_size: usize, max_pending: usize) -> BatchWriter<u64> {
    let builder = BatchWriter::builder(rt, max_size).max_pending(max_pending);
    builder.build(async |_| anyhow::Ok(()), |_| false).unwrap()
}

#[test]
fn a_writer_frees_the_memory_of_a_backlog() {
    let tokio = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let rt = tokio.block_on(async { Tokio::current().unwrap() });

    for (max_size, backlog) in [(100, BACKLOG), (BACKLOG, BACKLOG), (1, BACKLOG / 10)] {
        let writer = writer(&rt, max_size, backlog);
        let measured = measure(|| {
            while writer.try_put(7).is_ok() {}
            // These have to wait for room.
            let puts = join_all((0..2_000).map(|item| writer.put(item)));
            assert!(tokio.block_on(puts).iter().all(Result::is_ok));
            tokio.block_on(writer.flush(HOUR)).unwrap();
        });

        assert_eq!(writer.stats().written, backlog as u64 + 2_000);
        assert!(measured.bytes_max >= 8 * backlog as u64, "{measured:?}");
        assert!(measured.bytes_current <= REMAINS, "batches of {max_size}: {measured:?}");
    }
}

#[test]
#[ignore = "slow"]
fn many_waiting_puts_writes_and_flushes_take_linear_time() {
    grows_with_the_work("callers that put, write and flush", |callers| {
        Sim::run(0, async |rt| {
            let writer = writer(&rt, 2, callers / 2);
            let request = async |item| {
                writer.put(item).await.unwrap();
                writer.flush(HOUR).await.unwrap();
                writer.write(item, HOUR).await.unwrap();
            };
            let requests = FuturesUnordered::from_iter((0..callers as u64).map(request));
            assert_eq!(requests.count().await, callers);
            writer.shutdown(HOUR).await.unwrap();
        });
    });
}

#[test]
fn a_flush_that_keeps_timing_out_behind_a_backlog_takes_linear_time() {
    grows_with_the_work("flushes that time out", |items| {
        Sim::run(0, async |rt| {
            let fail = async |_: Vec<usize>| Err::<(), _>("down");
            let builder = BatchWriter::builder(&rt, 1).max_pending(items);
            let writer = builder.build(fail, |_| false).unwrap();
            for item in 0..items {
                writer.try_put(item).unwrap();
                assert_eq!(writer.flush(ms(1)).await.unwrap_err().pending, item + 1);
            }
            writer.shutdown(SECOND).await.unwrap_err();
        });
    });
}

#[test]
fn writes_that_time_out_in_an_outage_leave_nothing_behind() {
    Sim::run(0, async |rt| {
        let fail = async |_: Vec<Arc<()>>| Err::<(), _>("down");
        let writer = BatchWriter::builder(&rt, 2).max_pending(5).build(fail, |_| false).unwrap();
        let item = Arc::new(());
        for _ in 0..100 {
            join_all((0..10).map(|_| writer.write(Arc::clone(&item), SECOND))).await;
        }

        rt.sleep(HOUR).await;
        assert_eq!((writer.stats().pending, Arc::strong_count(&item)), (0, 1));
        writer.shutdown(SECOND).await.unwrap();
    });
}
