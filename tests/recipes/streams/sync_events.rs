//! Events that are emitted when a session is dropped.

use std::thread;

use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/event_from_sync_code.rs");

const AUDIT_LOG: Service = Service("audit log");

#[tokio::test(start_paused = true)]
async fn the_program_ends() {
    finish(main()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn events_from_another_thread_arrive_in_order_before_the_exit() {
    AUDIT_LOG.inject(Fault::Delay(5 * SECOND), 1..=2);
    let (closed, forwarding) = start();
    thread::scope(|scope| {
        scope.spawn(|| close_sessions(&closed, 1..=100));
    });

    closed.close();
    finish(forwarding).await.unwrap();
    assert_eq!(AUDIT_LOG.succeeded(), Vec::from_iter(1..=100));
}

#[tokio::test(start_paused = true)]
async fn later_events_arrive_after_each_hang_or_error() {
    AUDIT_LOG.inject(Fault::Hang, 1..=1);
    AUDIT_LOG.inject(Fault::Fail, 3..=3);
    AUDIT_LOG.inject(Fault::Hang, 5..=5);
    let (closed, _forwarding) = start();
    close_sessions(&closed, 1..=6);

    sleep(MINUTE).await;
    assert_eq!(AUDIT_LOG.succeeded(), [2, 4, 6]);
}

#[tokio::test(start_paused = true)]
async fn a_full_or_closed_queue_neither_blocks_nor_panics() {
    let (closed, forwarding) = start();
    close_sessions(&closed, 1..=101);
    sleep(SECOND).await;
    close_sessions(&closed, 102..=102);
    closed.close();
    close_sessions(&closed, 103..=103);

    finish(forwarding).await.unwrap();
    assert_eq!(AUDIT_LOG.succeeded(), Vec::from_iter((1..=100).chain([102])));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_commits_after_its_timeout_follows_later_events() {
    AUDIT_LOG.inject(Fault::CommitAfter(15 * SECOND), 1..=1);
    let (closed, _forwarding) = start();
    close_sessions(&closed, 1..=3);

    sleep(MINUTE).await;
    assert_eq!(AUDIT_LOG.called(), [1, 2, 3]);
    assert_eq!(AUDIT_LOG.succeeded(), [2, 3, 1], "the page warns of this");
}

#[tokio::test(start_paused = true)]
async fn at_twice_the_capacity_the_accepted_events_arrive_in_order() {
    let capacity = Capacity { concurrency: 1, latency: SECOND };
    AUDIT_LOG.set_capacity(capacity);
    let (closed, forwarding) = start();
    for id in 1..=300 {
        close_sessions(&closed, id..=id);
        sleep(capacity.interval() / 2).await;
    }

    // Half were written as they arrived, and 100 are in the queue.
    closed.close();
    finish(forwarding).await.unwrap();
    let written = AUDIT_LOG.succeeded();
    assert!(written.is_sorted() && (245..=255).contains(&written.len()), "{written:?}");
    assert_eq!(AUDIT_LOG.called(), written, "no write should time out");
}

fn start() -> (Arc<Queue<u64>>, JoinHandle<()>) {
    let emitter = EventEmitter::new();
    emitter.named::<u64>("session.closed").on(async |id: &u64| AUDIT_LOG.call(*id).await);
    let closed = Arc::new(Queue::bounded(100).unwrap());
    let forwarding = tokio::spawn(forward(Tokio::current().unwrap(), Arc::clone(&closed), emitter));
    (closed, forwarding)
}

fn close_sessions(closed: &Arc<Queue<u64>>, ids: impl Iterator<Item = u64>) {
    ids.for_each(|id| drop(Session { id, closed: Arc::clone(closed) }));
}
