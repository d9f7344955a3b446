//! A loop over operations that never wait lets other tasks run.

use std::convert::Infallible;

use mtaio::executor::Drain;
use mtaio::{CancellationToken, Runtime, TaskExecutor};
use mtaio_test::{lets_others_run, on_every_runtime};

on_every_runtime!(seeds = 5; work_that_is_ready, an_executor_that_is_closed, a_token_that_is_cancelled);

async fn work_that_is_ready<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(2).expect("valid limit");
    let inline = executor.inline();
    let runs = async {
        loop {
            inline.run(async {}).await.expect("`run` should succeed");
        }
    };
    lets_others_run(&rt, runs).await;
    let gathers = async {
        loop {
            inline
                .gather([async { Ok::<_, Infallible>(1) }])
                .await
                .expect("`gather` should succeed");
        }
    };
    lets_others_run(&rt, gathers).await;
}

async fn an_executor_that_is_closed<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let shuts_down = async {
        loop {
            drop(executor.shutdown(Drain::complete()).await);
        }
    };
    lets_others_run(&rt, shuts_down).await;
    let runs = async { while executor.run(async {}).await.is_err() {} };
    lets_others_run(&rt, runs).await;
    let runs = async { while executor.run_blocking(|| ()).await.is_err() {} };
    lets_others_run(&rt, runs).await;
}

async fn a_token_that_is_cancelled<R: Runtime>(rt: R) {
    let token = CancellationToken::new();
    token.cancel();
    let waits = async {
        loop {
            token.cancelled().await;
        }
    };
    lets_others_run(&rt, waits).await;
    let work = || async { unreachable!("cancelled work should not run") };
    let runs = async { while token.run_until_cancelled(work()).await.is_none() {} };
    lets_others_run(&rt, runs).await;
}
