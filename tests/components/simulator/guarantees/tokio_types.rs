//! The table of tokio's types in `runtime-sim/docs/testing.md`.

use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::{Diagnosis, Explore, Sim};
use tokio::sync::{Barrier, Mutex, Notify, RwLock, Semaphore, broadcast, mpsc, oneshot, watch};

/// Runs every seed twice, and returns the diagnosis of the first failure.
fn diagnosis<F: Future<Output = ()>>(scenario: impl Fn(Sim) -> F) -> Option<Diagnosis> {
    let explored = Sim::try_explore(Explore::new().seeds(0..50).run_twice(1), scenario);
    explored.err().map(|failure| failure.diagnosis())
}

/// Spawns eight waiters, and calls `release` when all of them are waiting.
async fn contend<F>(rt: Sim, mut waiter: impl FnMut() -> F, release: impl FnOnce())
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let tasks = [(); 8].map(|()| rt.spawn(waiter()));
    rt.run_until_stalled().await;
    release();
    for task in tasks {
        drop(task.await.unwrap());
    }
}

#[test]
fn locks_are_deterministic() {
    let scenario = async |rt: Sim| {
        let mutex = Arc::new(Mutex::new(()));
        let guard = mutex.lock().await;
        let waiter = || {
            let mutex = Arc::clone(&mutex);
            async move { drop(mutex.lock().await) }
        };
        contend(rt.clone(), waiter, || drop(guard)).await;

        let lock = Arc::new(RwLock::new(()));
        let guard = lock.write().await;
        contend(rt.clone(), || Arc::clone(&lock).read_owned(), || drop(guard)).await;

        let semaphore = Arc::new(Semaphore::new(0));
        contend(rt, || Arc::clone(&semaphore).acquire_owned(), || semaphore.add_permits(8)).await;
    };
    assert_eq!(diagnosis(scenario), None);
}

#[test]
fn channels_and_notify_are_deterministic() {
    let scenario = async |rt: Sim| {
        let notify = Arc::new(Notify::new());
        let waiter = || {
            let notify = Arc::clone(&notify);
            async move { notify.notified().await }
        };
        contend(rt.clone(), waiter, || notify.notify_waiters()).await;

        let (sender, receiver) = mpsc::channel(1);
        let waiter = || {
            let sender = sender.clone();
            async move { sender.send(()).await }
        };
        contend(rt.clone(), waiter, || drop(receiver)).await;

        let (senders, mut receivers): (Vec<_>, Vec<_>) =
            (0..8).map(|_| oneshot::channel::<()>()).unzip();
        contend(rt.clone(), || receivers.remove(0), || drop(senders)).await;

        let sender = broadcast::Sender::new(1);
        let waiter = || {
            let mut receiver = sender.subscribe();
            async move { receiver.recv().await }
        };
        contend(rt, waiter, || assert_eq!(sender.send(()).ok(), Some(8))).await;
    };
    assert_eq!(diagnosis(scenario), None);
}

#[test]
fn watch_is_not_deterministic() {
    let watching = async |rt: Sim| {
        let sender = watch::Sender::new(());
        let waiter = || {
            let mut receiver = sender.subscribe();
            async move { receiver.changed().await }
        };
        contend(rt, waiter, || sender.send_replace(())).await;
    };
    assert_eq!(diagnosis(watching), Some(Diagnosis::Nondeterminism));
}

#[test]
fn barrier_is_deterministic() {
    let meeting = async |rt: Sim| {
        let barrier = Arc::new(Barrier::new(8));
        let waiter = || {
            let barrier = Arc::clone(&barrier);
            async move { barrier.wait().await }
        };
        contend(rt, waiter, || ()).await;
    };
    assert_eq!(diagnosis(meeting), None);
}

#[test]
fn select_is_deterministic_only_if_it_is_biased() {
    let biased = async |rt: Sim| {
        let millis = tokio::select! { biased; n = async { 1 } => n, n = async { 2 } => n };
        rt.sleep(Duration::from_millis(millis)).await;
    };
    assert_eq!(diagnosis(biased), None);

    let unbiased = async |rt: Sim| {
        let millis = tokio::select! { n = async { 1 } => n, n = async { 2 } => n };
        rt.sleep(Duration::from_millis(millis)).await;
    };
    assert_eq!(diagnosis(unbiased), Some(Diagnosis::Nondeterminism));
}

#[test]
fn tokio_instant_ignores_virtual_time() {
    Sim::run(0, async |rt| {
        let (real, simulated) = (tokio::time::Instant::now(), rt.now());
        rt.sleep(Duration::from_hours(24)).await;
        assert!(real.elapsed() < (rt.now() - simulated) / 2);
    });
}

#[test]
fn tokio_tasks_and_timers_panic() {
    assert_eq!(diagnosis(async |_| drop(tokio::spawn(async {}))), Some(Diagnosis::Panicked));
    let sleeping = async |_| tokio::time::sleep(Duration::ZERO).await;
    assert_eq!(diagnosis(sleeping), Some(Diagnosis::Panicked));
}
