// Runs a synchronous function on several cores. A `Blocking` call that has begun can't be
// cancelled, so it can still write after a timeout.
//
// It also needs the `futures` crate.

use futures::stream;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Blocking, Parallel, pipeline};

fn compress(mut page: Vec<u8>) -> anyhow::Result<Vec<u8>> {
    page.dedup(); // Your codec.
    Ok(page)
}

fn main() -> anyhow::Result<()> {
    mtaio_tokio::block_on(async |rt| {
        let cores = std::thread::available_parallelism()?.get();
        let archive = pipeline::<anyhow::Error>()
            // Each call wakes another thread, which takes time. If an item needs less than a
            // millisecond, pass the `Blocking` to `batch` or `batch_each`, with
            // `Batch::size(100).concurrency(cores)`.
            .map_async(Parallel::ordered(cores), Blocking::new(&rt, compress))
            .build()?;

        let (pages, report) =
            archive.run(&rt, stream::iter([vec![1; 4096], vec![2; 4096]])).collect().await;
        report.into_result().flatten_err()?;
        assert_eq!(pages, [[1], [2]]);
        Ok(())
    })?
}
