//! Endless sources of work don't pile up in an executor.

use std::assert_matches;
use std::future::pending;

use futures::future::select;
use mtaio::executor::{Drain, GatherError, RunError};
use mtaio::{Runtime, RuntimeExt, TaskExecutor};
use mtaio_test::{Census, in_virtual_time, ms, on_every_runtime, poll_once};

on_every_runtime!(
    seeds = 30;
    an_accept_loop_stays_within_the_limit,
    a_shutdown_ends_the_wait_for_room,
);
in_virtual_time!(seeds = 1; mapping_an_endless_iterator_ends_at_the_first_error);

async fn an_accept_loop_stays_within_the_limit<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(3).expect("valid limit");
    let accepting = rt.clone().spawn(async move {
        let connections = Census::default();
        let mut spawned = 0;
        while spawned < 20 {
            let connection = connections.enter();
            let work = rt.sleep(ms(1));
            let mut spawn = Box::pin(executor.try_spawn_when_ready("connection", async move {
                work.await;
                drop(connection);
                Err("reset")
            }));
            if poll_once(&mut spawn).await.is_pending() {
                if rt.entropy().is_multiple_of(2) {
                    // Cancel the wait, before or after it was granted a permit.
                    rt.sleep(ms(rt.entropy() % 3)).await;
                    continue;
                }
                spawn.await.expect("the executor should accept work");
            }
            spawned += 1;
            assert!(connections.now() <= 3);
        }

        drop(executor.shutdown(Drain::complete()).await);
        assert_eq!((executor.stats().started, executor.stats().errors), (20, 20));
    });
    accepting.await.expect("the task should finish");
}

async fn a_shutdown_ends_the_wait_for_room<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(1).expect("valid limit");
    let _endless = executor
        .spawn_when_ready(pending::<()>())
        .await
        .expect("`spawn_when_ready` should succeed");
    let clone = executor.clone();
    let waiting = rt.spawn(async move { clone.spawn_when_ready(async {}).await.map(drop) });
    rt.yield_now().await;

    let first = select(waiting, Box::pin(executor.shutdown(Drain::complete()))).await;
    assert!(matches!(first, futures::future::Either::Left((Ok(Err(RunError::Closed)), _))));
}

async fn mapping_an_endless_iterator_ends_at_the_first_error<R: Runtime>(rt: R) {
    let fetch = async |page: u64| if page < 100 { Ok(page) } else { Err("no such page") };
    for executor in [TaskExecutor::new(&rt).limit(4).expect("valid limit"), TaskExecutor::new(&rt)]
    {
        let error = executor.map(0.., fetch).await.expect_err("the call should fail");
        assert_matches!(error, GatherError::Failed { index: 100.., .. });
        assert!(executor.inline().map(0..u64::MAX, fetch).await.is_err());

        let mut pages = 0..1_500_u32;
        let unknown_length = std::iter::from_fn(|| pages.next());
        let all = executor.map(unknown_length, async |page| page).values().await;
        assert!(all.expect("all tasks should succeed").into_iter().eq(0..1_500));
    }
}
