//! Reports, sources and batch errors, according to "Pipelines" and "Pipeline batches".

use futures::{StreamExt as _, stream};
use mtaio::limit::ConcurrencyLimiter;
use mtaio::pipeline::{Batch, Letter, Parallel, pipeline};
use mtaio::policy::Retry;
use mtaio::time::timeout;
use mtaio::{RetryAfter, Runtime, RuntimeExt, StreamExt as _};
use mtaio_sim::Sim;

use crate::support::{MINUTE, SECOND};

#[test]
fn a_run_is_complete_even_if_every_item_became_a_dead_letter() {
    Sim::run(0, async |rt| {
        let import = pipeline::<anyhow::Error>()
            .then(async |_: u32| Err::<(), _>(anyhow::anyhow!("connection refused")))
            .try_dead_letter(async |_: Letter<u32, anyhow::Error>| anyhow::Ok(()), |_| true)
            .build()
            .unwrap();

        let report = import.run(&rt, stream::iter(0..100)).await.into_result().unwrap();
        assert!(report.is_complete());
        assert_eq!((report.delivered, report.dead_lettered), (0, 100));
    });
}

#[test]
fn concurrent_calls_that_share_a_pool_with_a_stage_deadlock_only_in_the_source() {
    Sim::run(0, async |rt| {
        let pool = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let clock = rt.clone();
        let query = async move |row: u32| {
            let _connection = pool.acquire().await?;
            clock.sleep(SECOND).await;
            anyhow::Ok(row)
        };

        let stages = pipeline::<anyhow::Error>().map_async(Parallel::ordered(4), query.clone());
        let stages = stages.then(query.clone()).build().unwrap();
        let run = async { stages.run(&rt, stream::iter(0..10)).await };
        assert_eq!(timeout(&rt, MINUTE, run).await.unwrap().delivered, 10);

        let source = stream::iter(0..10).map_async(4, query.clone()).unwrap();
        let source = source.map(|row| row.unwrap().unwrap());
        let stages = pipeline::<anyhow::Error>().then(query).build().unwrap();
        let run = async { stages.run(&rt, source).await };
        assert!(timeout(&rt, MINUTE, run).await.is_err());
    });
}

#[test]
fn a_retry_after_for_each_item_of_a_batch_delays_its_retry() {
    Sim::run(0, async |rt| {
        let throttled = async |rows: Vec<u32>| -> Vec<anyhow::Result<()>> {
            rows.iter().map(|_| Err(RetryAfter::new(20 * SECOND, "429").into())).collect()
        };
        let retry = Retry::builder().unless_permanent().build().unwrap();
        let stages = pipeline::<anyhow::Error>().batch_each(Batch::size(5), throttled);
        let stages = stages.retry(&rt, retry).skip(|_| true).build().unwrap();

        let start = rt.now();
        assert_eq!(stages.run(&rt, stream::iter(0..5)).await.skipped, 5);
        assert!(rt.now() - start >= 40 * SECOND);
    });
}
