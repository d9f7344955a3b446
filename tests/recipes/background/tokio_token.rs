//! A server and a worker that stop on tokio-util's token.

use tokio::task::yield_now;
use tokio::time::Instant;

use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/supervisor_tokio_token.rs", serve, work);

const LISTENER: Service = Service("listener");
const QUEUE: Service = Service("queue");
/// What each task calls once it has seen the cancellation.
const FLUSH: Service = Service("flush");

async fn serve(token: CancellationToken) -> anyhow::Result<()> {
    LISTENER.call(0).await?;
    _serve(token).await?;
    FLUSH.call(0).await
}

async fn work(token: CancellationToken) -> anyhow::Result<()> {
    QUEUE.call(0).await?;
    _work(token).await?;
    FLUSH.call(0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_clean_stop_is_reported_as_a_failure() {
    let mut failures = 0;
    for stop in 0..500 {
        let app = CancellationToken::new();
        let cancel = async {
            for _ in 0..stop % 20 {
                yield_now().await;
            }
            app.cancel();
        };
        let start = Instant::now();
        let (result, ()) = futures::join!(run(app.clone()), cancel);

        // If the machine pauses for the whole drain, the stop isn't clean.
        failures += usize::from(result.is_err() && start.elapsed() < 8 * SECOND);
    }
    assert_eq!(failures, 0);
}

#[tokio::test(start_paused = true)]
async fn a_stop_waits_for_the_tasks() {
    FLUSH.start_incident(Fault::Delay(5 * SECOND));
    finish(main()).await.unwrap();
    assert_eq!(FLUSH.succeeded().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_last_flush_that_fails_or_hangs_is_an_error_and_the_other_task_finishes() {
    for (stops, fault) in (1..).zip([Fault::Fail, Fault::Hang]) {
        let next = FLUSH.called().len() + 1;
        FLUSH.inject(fault, next..=next);

        let error = format!("{:#}", finish(main()).await.unwrap_err());
        assert_eq!(error.contains("flush is down"), matches!(fault, Fault::Fail), "{error}");
        assert_eq!(FLUSH.succeeded().len(), stops);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_worker_still_sees_the_stop() {
    QUEUE.inject(Fault::Fail, 1..=2);
    let app = CancellationToken::new();
    let service = tokio::spawn(run(app.clone()));
    sleep(MINUTE).await;
    assert!(FLUSH.called().is_empty(), "a restart should not cancel the token");

    app.cancel();
    finish(service).await.unwrap().unwrap();
    assert_eq!(FLUSH.succeeded().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_failed_server_stops_the_worker_gracefully() {
    LISTENER.start_incident(Fault::Fail);
    let error = finish(run(CancellationToken::new())).await.unwrap_err();
    assert!(error.to_string().contains("server"), "{error}");
    assert_eq!(FLUSH.succeeded().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_hangs_at_startup_does_not_prevent_the_stop() {
    for (stops, (service, task)) in (1..).zip([(LISTENER, "server"), (QUEUE, "worker")]) {
        service.hang_once();
        let error = finish(main()).await.unwrap_err();
        assert!(error.to_string().contains(task), "{error}");
        assert_eq!(FLUSH.succeeded().len(), stops, "the other task should stop gracefully");
    }
}
