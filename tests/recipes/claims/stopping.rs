//! What a stop waits for, according to "Stopping pipelines", "Batching", "Supervision" and
//! "Shutdown".

use std::future::pending;
use std::sync::mpsc;

use futures::stream;
use mtaio::batch::Batcher;
use mtaio::pipeline::{Batch, Parallel, pipeline};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, ResourceScope, Runtime, RuntimeExt};
use mtaio_sim::Sim;

use crate::support::{MINUTE, SECOND};

#[test]
fn a_batch_survives_an_earlier_hang_if_its_own_call_ends_in_time() {
    for (write_time, delivered) in [(3 * SECOND, 5), (5 * SECOND, 0)] {
        Sim::run(0, async |rt| {
            let fetch = async |row: u32| if row < 5 { anyhow::Ok(row) } else { pending().await };
            let clock = rt.clone();
            let write = async move |_rows: Vec<u32>| {
                clock.sleep(write_time).await;
                anyhow::Ok(())
            };
            let import = pipeline::<anyhow::Error>()
                .map_async(Parallel::ordered(8), fetch)
                .batch(Batch::size(100).within(MINUTE), write)
                .build()
                .unwrap();

            // The batch is sent halfway through the drain, with 4 s left.
            let run = import.run(&rt, stream::iter(0..100)).within(SECOND);
            assert_eq!(run.drain_within(8 * SECOND).await.delivered, delivered);
        });
    }
}

#[test]
fn a_batchers_shutdown_skips_the_delay_but_keeps_the_concurrency_limit() {
    Sim::run(0, async |rt| {
        let start = rt.now();
        let clock = rt.clone();
        let write = async move |rows: Vec<u32>| {
            let sent_after = clock.now() - start;
            clock.sleep(SECOND).await;
            vec![Ok::<_, ()>(sent_after); rows.len()]
        };
        let builder = Batcher::builder_in_order(&rt, write).max_size(2).max_delay(MINUTE);
        let batcher = builder.concurrency(1).timeout(MINUTE).build().unwrap();

        let (_, _, last, ()) =
            futures::join!(batcher.call(1), batcher.call(2), batcher.call(3), batcher.shutdown());
        assert_eq!(last, Ok(SECOND));
    });
}

#[test]
fn on_end_skips_the_expected_successes_during_a_shutdown() {
    Sim::run(0, async |rt| {
        let (log, ended) = mpsc::channel();
        let tasks = Supervisor::new(&rt, &CancellationToken::new())
            .on_end(move |end| log.send(end.name.to_string()).unwrap());
        let clock = rt.clone();
        let work = move || {
            let clock = clock.clone();
            async move {
                clock.sleep(2 * SECOND).await;
                anyhow::Ok(())
            }
        };
        tasks.try_spawn("consumer", work.clone());
        tasks.try_spawn_until_ok("backfill", work.clone());
        tasks.try_spawn_every("refresh", MINUTE, work).unwrap();

        tasks.run_until(rt.sleep(SECOND), MINUTE).await.unwrap();
        assert_eq!(Vec::from_iter(ended.try_iter()), ["consumer"]);
    });
}

#[test]
fn close_within_cancels_a_resource_at_half_of_the_time() {
    Sim::run(0, async |rt| {
        let start = rt.now();
        let clock = rt.clone();
        let scope = ResourceScope::new(&rt).close_within(8 * SECOND).unwrap();
        let service = scope.run(async |scope| {
            scope.defer("database", async || ());
            scope.defer("mail", async || ());
            scope.defer("workers", async move || clock.sleep(5 * SECOND).await);
        });

        let outcome = service.await;
        assert_eq!(rt.now() - start, 4 * SECOND);
        assert_eq!(outcome.close_errors.len(), 1);
        assert_eq!(outcome.close_errors[0].resource(), "workers");
    });
}
