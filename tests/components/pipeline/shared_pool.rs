//! A source that shares a connection pool with the stages, or owns something that they need.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use futures_util::{Stream, StreamExt as _, stream};
use mtaio::limit::ConcurrencyLimiter;
use mtaio::pipeline::{Batch, BoxPipeline, Parallel, RunEnd, pipeline};
use mtaio::time::timeout;
use mtaio::{CancellationToken, DynRuntime, Runtime, RuntimeExt};
use mtaio_test::{LONG, in_virtual_time, ms, on_every_runtime};

use super::assert_conserved;

in_virtual_time!(
    seeds = 5;
    a_cancellation_at_any_time_frees_the_connection,
    a_failure_during_a_read_frees_the_connection,
    a_source_is_not_read_while_no_stage_asks_for_an_item,
    a_source_keeps_its_folder_until_the_first_stage_is_done,
    a_cursor_frees_its_connection_for_the_last_batch,
);

on_every_runtime!(seeds = 5; a_read_continues_while_a_batch_is_written);

/// A database with a single connection.
#[derive(Clone)]
struct Database {
    rt: DynRuntime,
    pool: ConcurrencyLimiter,
}

impl Database {
    fn new<R: Runtime>(rt: &R) -> Self {
        let pool = ConcurrencyLimiter::new(rt, 1).expect("valid settings");
        Self { rt: DynRuntime::new(rt), pool }
    }

    async fn query(&self, latency: Duration) {
        let _connection = self.pool.acquire().await.expect("the pool should be open");
        self.rt.sleep(latency).await;
    }

    /// Reads pages of three rows.
    fn rows(&self, pages: u64) -> impl Stream<Item = u64> + Send + use<> {
        let database = self.clone();
        let read = move |page: u64| {
            let database = database.clone();
            async move {
                database.query(ms(7)).await;
                stream::iter(3 * page..3 * page + 3)
            }
        };
        stream::iter(0..pages).then(read).flatten()
    }

    async fn write(&self, rows: Vec<u64>) -> Vec<Result<u64, String>> {
        self.query(ms(2)).await;
        rows.into_iter().map(Ok).collect()
    }
}

async fn a_read_continues_while_a_batch_is_written<R: Runtime>(rt: R) {
    let database = Database::new(&rt);
    let rows = database.rows(4);
    let write = async move |rows: Vec<u64>| database.write(rows).await;
    let copy = pipeline::<String>().batch_each(Batch::size(100).within(ms(1)), write);
    let copy = copy.build().expect("valid settings");

    let copied = timeout(&rt, LONG, copy.run(&rt, rows).collect()).await;
    let (rows, report) = copied.expect("the run should not deadlock");
    assert_eq!((rows, report.end), ((0..12).collect(), RunEnd::Finished));
}

async fn a_cancellation_at_any_time_frees_the_connection<R: Runtime>(rt: R) {
    let database = Database::new(&rt);
    let writer = database.clone();
    let write = async move |rows: Vec<u64>| writer.write(rows).await;
    let write_one = {
        let write = write.clone();
        async move |row: u64| write(vec![row]).await.remove(0)
    };
    let pipelines = [
        pipeline().map_async(Parallel::ordered(8), write_one).build().map(|it| it.boxed()),
        pipeline().batch_each(Batch::size(5).within(ms(1)), write).build().map(|it| it.boxed()),
    ];

    for copy in pipelines {
        let copy: BoxPipeline<_, _, String> = copy.expect("valid settings");
        for delay in 0..40 {
            let stop = CancellationToken::new();
            let cancel = async {
                rt.sleep(ms(delay)).await;
                stop.cancel();
            };
            let run = copy.run(&rt, database.rows(100)).until(&stop).collect();
            let (copied, ()) = join(timeout(&rt, LONG, run), cancel).await;

            let (rows, report) = copied.expect("the run should not deadlock");
            assert_eq!(report.end, RunEnd::Cancelled);
            assert_eq!(rows, (0..report.taken).collect::<Vec<_>>(), "no row should be lost");
        }
    }
}

async fn a_failure_during_a_read_frees_the_connection<R: Runtime>(rt: R) {
    let database = Database::new(&rt);
    let rows = database.rows(100);
    let more_rows = database.rows(100);
    let write = async move |row: u64| {
        database.rt.sleep(ms(1 + row)).await;
        if row == 0 { Err("refused".to_owned()) } else { database.write(vec![row]).await.remove(0) }
    };
    let copy = pipeline::<String>().map_async(Parallel::ordered(8), write);
    let copy = copy.build().expect("valid settings");

    let finishing = copy.run(&rt, more_rows).finish_after_failure();
    for (run, delivered) in [(copy.run(&rt, rows), 0), (finishing, 2)] {
        let report = timeout(&rt, LONG, run.into_future()).await;
        let report = report.expect("the run should not deadlock");
        assert_conserved(&report);
        assert_eq!((report.end, report.failed, report.delivered), (RunEnd::Failed, 1, delivered));
    }
}

async fn a_source_is_not_read_while_no_stage_asks_for_an_item<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let (clock, stopping) = (rt.clone(), stop.clone());
    let slow = async move |n: u64| {
        clock.sleep(ms(50)).await;
        stopping.cancel();
        Ok::<_, String>(n)
    };
    let one = pipeline::<String>().then(slow).build().expect("valid settings");

    let mut rows = Box::pin(Database::new(&rt).rows(2));
    assert_eq!(one.run(&rt, &mut rows).until(&stop).await.taken, 1);
    assert_eq!(rows.next().await, Some(1));
}

/// The source owns an `Arc`, which stands for a temporary folder that is deleted on drop.
async fn a_source_keeps_its_folder_until_the_first_stage_is_done<R: Runtime>(rt: R) {
    for cancels in [false, true] {
        let folder = Arc::new(());
        let path = Arc::downgrade(&folder);
        let files = stream::iter(0..6).inspect(move |_| drop(Arc::clone(&folder)));

        let stop = CancellationToken::new();
        let (clock, stopping, opened) = (rt.clone(), stop.clone(), path.clone());
        let read = async move |file: u64| {
            if cancels && file == 2 {
                stopping.cancel();
            }
            clock.sleep(ms(10)).await;
            opened.upgrade().map(drop).ok_or("the folder is gone")
        };
        let import = pipeline::<String>().map_async(Parallel::ordered(4), read);
        let import = import.build().expect("valid settings");

        let report = import.run(&rt, files).until(&stop).await;
        let report = report.into_result().expect("every file should be readable");
        assert_eq!(report.delivered, if cancels { 3 } else { 6 });
        assert_eq!(path.strong_count(), 0, "the folder should be deleted after the run");
    }
}

/// The source holds the only connection until it is dropped.
async fn a_cursor_frees_its_connection_for_the_last_batch<R: Runtime>(rt: R) {
    for cancels in [false, true] {
        let database = Database::new(&rt);
        let pool = database.pool.clone();
        let connection = pool.acquire().await.expect("the pool should be open");
        let stop = CancellationToken::new();
        let stopping = stop.clone();
        let cursor = stream::iter(0..6).inspect(move |&row| {
            let _connection = &connection;
            if cancels && row == 2 {
                stopping.cancel();
            }
        });

        let write = async move |rows: Vec<u64>| database.write(rows).await;
        let copy = pipeline::<String>().map(|row: u64| row + 1).batch_each(Batch::size(100), write);
        let copy = copy.build().expect("valid settings");

        let copied = timeout(&rt, LONG, copy.run(&rt, cursor).until(&stop).collect()).await;
        let (rows, _) = copied.expect("the run should not deadlock");
        assert_eq!(rows, (1..=if cancels { 3 } else { 6 }).collect::<Vec<_>>());
    }
}
