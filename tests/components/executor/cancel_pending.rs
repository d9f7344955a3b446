//! `cancel_all` also reaches the calls that have not started their tasks.

use std::future::{pending, ready};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use futures_util::future::{BoxFuture, join, join_all};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use mtaio::executor::{Drain, GatherError, RunError};
use mtaio::{Runtime, RuntimeExt, TaskExecutor};
use mtaio_test::{LONG, in_virtual_time, ms, on_every_runtime, poll_once};

on_every_runtime!(
    seeds = 20;
    waiting_calls_fail_without_a_free_permit,
    calls_that_were_not_polled_yet_are_cancelled,
    no_call_survives_a_race_with_the_cancellation,
);

in_virtual_time!(
    seeds = 20;
    no_mail_goes_out_after_the_cancellation,
    a_cancelled_call_leaves_the_queue_before_it_is_dropped,
);

/// One call of each method that can wait for a permit.
fn calls(executor: &TaskExecutor) -> Vec<BoxFuture<'_, Result<(), RunError>>> {
    let reason = |error| match error {
        GatherError::Unfinished { error, .. } => error,
        other => panic!("{other}"),
    };
    let work = || ready(Ok::<_, String>(()));
    let gather = executor.gather([work(), work()]).into_future();
    let settle = executor.gather([ready(()), ready(())]).settle().into_future();
    vec![
        executor.run(ready(())).boxed(),
        executor.run_blocking(|| ()).boxed(),
        executor.spawn_when_ready(ready(())).map(|task| task.map(drop)).boxed(),
        executor.try_spawn_when_ready("mail", work()).boxed(),
        gather.map(move |values| values.map(drop).map_err(reason)).boxed(),
        settle.map(|mut results| results.remove(1)).boxed(),
    ]
}

fn assert_cancelled<T: std::fmt::Debug>(results: &[Result<T, RunError>]) {
    assert!(results.iter().all(|result| matches!(result, Err(RunError::Cancelled))), "{results:?}");
}

async fn no_mail_goes_out_after_the_cancellation<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(2).expect("valid limit");
    let started = Arc::new(AtomicUsize::new(0));
    let mail = || {
        let rt = rt.clone();
        let started = Arc::clone(&started);
        async move {
            started.fetch_add(1, SeqCst);
            rt.sleep(ms(100)).await;
        }
    };

    let mails = join_all((0..10).map(|_| executor.run(mail())));
    let cancel = async {
        rt.sleep(ms(10)).await;
        executor.spawn(mail()).detach();
        assert_eq!(executor.cancel_all(), 3);
        executor.run(mail()).await
    };
    let (mails, later) = join(mails, cancel).await;

    assert_cancelled(&mails);
    later.expect("a later call should run");
    rt.sleep(LONG).await;
    assert_eq!(started.load(SeqCst), 3);
}

async fn a_cancelled_call_leaves_the_queue_before_it_is_dropped<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(1).expect("valid limit");
    let mut running = pin!(executor.run(pending::<()>()));
    let mut waiting = pin!(executor.run(ready(())));
    assert!(poll_once(&mut running).await.is_pending());
    assert!(poll_once(&mut waiting).await.is_pending());

    executor.cancel_all();
    assert_cancelled(&[waiting.as_mut().await, running.as_mut().await]);

    // `waiting` still exists, but must not be given the permit.
    executor.run(ready(())).timeout(LONG).await.expect("the permit should be free");
}

async fn waiting_calls_fail_without_a_free_permit<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(1).expect("valid limit");
    {
        // Inline work keeps its permit.
        let mut holder = pin!(executor.inline().run(pending::<()>()));
        assert!(poll_once(&mut holder).await.is_pending());

        // The second round waits in the queue that the first one has left.
        for _ in 0..2 {
            let cancel = async {
                rt.sleep(ms(1)).await;
                executor.cancel_all();
            };
            let waiting: FuturesUnordered<_> = calls(&executor).into_iter().collect();
            let results = waiting.collect::<Vec<_>>();
            assert_cancelled(&join(results, cancel).await.0);
        }
        assert_eq!(executor.stats().started, 0);
    }

    let results = join_all(calls(&executor)).await;
    assert!(results.iter().all(Result::is_ok), "the permit should be free again: {results:?}");
}

async fn calls_that_were_not_polled_yet_are_cancelled<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt);
    let calls = calls(&executor);
    assert_eq!(executor.cancel_all(), 0);
    assert_cancelled(&join_all(calls).await);
    assert_eq!(executor.stats().started, 0);
}

async fn no_call_survives_a_race_with_the_cancellation<R: Runtime>(rt: R) {
    let executor = TaskExecutor::new(&rt).limit(3).expect("valid limit");
    for _ in 0..10 {
        let calls: Vec<_> = (0..8).map(|_| rt.spawn(executor.run(pending::<()>()))).collect();
        let canceller = executor.clone();
        rt.spawn(async move { canceller.cancel_all() }).await.expect("no panic");
        let results = join_all(calls).await.into_iter().map(|call| call.expect("no panic"));
        assert_cancelled(&results.collect::<Vec<_>>());
    }
    assert_eq!(executor.shutdown(Drain::now()).await.cancelled, 0);
}
