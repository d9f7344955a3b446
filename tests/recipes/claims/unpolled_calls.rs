//! Which remedy keeps calls running, according to "Streams".

use futures::{StreamExt as _, stream};
use mtaio::limit::ConcurrencyLimiter;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::time::timeout;
use mtaio::{RuntimeExt, StreamExt as _};
use mtaio_sim::Sim;

use crate::support::{MINUTE, SECOND};

async fn query(rt: Sim, pool: ConcurrencyLimiter, row: u32) -> anyhow::Result<u32> {
    let _connection = pool.acquire().await?;
    rt.sleep(SECOND).await;
    Ok(row)
}

#[test]
fn for_each_helps_a_loop_but_chained_calls_need_a_pipeline() {
    Sim::run(0, async |rt| {
        let pool = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let clock = rt.clone();
        let step = move |row| query(clock.clone(), pool.clone(), row);
        let rows = || stream::iter(0..9).map_async(3, step.clone()).unwrap();

        let in_the_body = rows().for_each(async |row| {
            step(row.unwrap().unwrap()).await.unwrap();
        });
        assert!(timeout(&rt, MINUTE, in_the_body).await.is_ok());

        let chained = rows().map(|row| row.unwrap().unwrap()).map_async(1, step.clone()).unwrap();
        assert!(timeout(&rt, MINUTE, chained.for_each(async |_row| ())).await.is_err());

        let stages = pipeline::<anyhow::Error>()
            .map_async(Parallel::ordered(3), step.clone())
            .map_async(Parallel::ordered(1), step)
            .build()
            .unwrap();
        assert_eq!(stages.run(&rt, stream::iter(0..9)).await.delivered, 9);
    });
}
