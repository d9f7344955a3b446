//! Numbers from one or two tasks to a function that adds them up in batches of 100.
//!
//! The alternatives hold as many items, but have no retries with the same items, and no counters.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mtaio::batch::BatchWriter;
use mtaio_tokio::Tokio;
use tokio::sync::mpsc;
use tokio::task::yield_now;

use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost};

const BATCH: usize = 100;
const ROOM: usize = 10_000;
const ITEMS: u64 = 100_000;
const LIMIT: Duration = Duration::from_mins(1);

/// A producer that never waits yields after this many items, as if it had served a request.
const BURST: u64 = 100;

/// What a producer does if there is no room.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Put {
    /// It gets an error, yields, and tries again.
    Try,
    Wait,
}

pub(super) fn list<'a>(catalog: &mut Catalog<'a>, one_thread: &'a TokioHost) {
    for (method, put, target) in [("try_put", Put::Try, 4.0), ("put", Put::Wait, 3.0)] {
        catalog.add(format!("batch writer, {method}"), move || {
            Ok(compare(one_thread, put, 1, Some(Target::Cpu(target))))
        });
        catalog.add(format!("batch writer, {method}, two threads"), move || {
            Ok(compare(&TokioHost::two_workers()?, put, 2, None))
        });
    }
}

fn compare(host: &TokioHost, put: Put, producers: u64, target: Option<Target>) -> Benchmark {
    Benchmark::new(ours(host, put, producers))
        .operations(ITEMS)
        .peer("tokio mpsc", target, tokio_mpsc(host, put, producers))
        .peer("emit_batcher", None, emit(host, put, producers))
}

fn ours(host: &TokioHost, put: Put, producers: u64) -> Side {
    let run = move |rt: Tokio, items| async move {
        let sum = Sum::default();
        let sink = sum.clone();
        let write = async move |batch: Vec<u64>| {
            sink.add(&batch);
            Ok::<_, Infallible>(())
        };
        let writer = BatchWriter::builder(&rt, BATCH).max_pending(ROOM).build(write, |_| false)?;

        let shared = writer.clone();
        let producer = async move |own: Items| match put {
            Put::Try => try_each(own, |item| shared.try_put(item).is_ok()).await,
            Put::Wait => {
                for item in own {
                    shared.put(item).await?;
                }
                Ok(())
            }
        };
        produce(items, producers, producer).await?;
        writer.shutdown(LIMIT).await?;
        sum.check(items)
    };
    let rt = host.adapter.clone();
    host.side(move |items| run(rt.clone(), items))
}

fn tokio_mpsc(host: &TokioHost, put: Put, producers: u64) -> Side {
    host.side(move |items| async move {
        let (sender, mut receiver) = mpsc::channel(ROOM);
        let received = tokio::spawn(async move {
            let sum = Sum::default();
            let mut batch = Vec::with_capacity(BATCH);
            while receiver.recv_many(&mut batch, BATCH).await > 0 {
                sum.add(&batch);
                batch.clear();
            }
            sum
        });

        let producer = async move |own: Items| match put {
            Put::Try => try_each(own, |item| sender.try_send(item).is_ok()).await,
            Put::Wait => {
                for item in own {
                    sender.send(item).await?;
                }
                Ok(())
            }
        };
        produce(items, producers, producer).await?;
        received.await?.check(items)
    })
}

/// Its batches have no size of their own: each takes all items that are waiting.
fn emit(host: &TokioHost, put: Put, producers: u64) -> Side {
    host.side(move |items| async move {
        let (sender, receiver) = emit_batcher::bounded::<Vec<u64>>(ROOM);
        let sum = Sum::default();
        let sink = sum.clone();
        let received = tokio::spawn(emit_batcher::tokio::exec(receiver, move |batch| {
            sink.add(&batch);
            std::future::ready(Ok(()))
        }));

        let sender = Arc::new(sender);
        let shared = Arc::clone(&sender);
        let producer = async move |own: Items| match put {
            Put::Try => try_each(own, |item| shared.try_send(item).is_ok()).await,
            Put::Wait => {
                for item in own {
                    let sent = emit_batcher::tokio::send(&shared, item, LIMIT).await;
                    sent.map_err(|_| "the channel stayed full")?;
                }
                Ok(())
            }
        };
        produce(items, producers, producer).await?;
        emit_batcher::tokio::flush(&sender, LIMIT).await;
        received.abort();
        sum.check(items)
    })
}

type Items = std::ops::Range<u64>;

/// Shares the items among tasks, and waits for them.
async fn produce<F>(
    items: u64,
    producers: u64,
    producer: impl FnOnce(Items) -> F + Clone,
) -> Outcome
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let share = |index| items * index / producers..items * (index + 1) / producers;
    let tasks = (0..producers).map(|index| tokio::spawn(producer.clone()(share(index))));
    for task in Vec::from_iter(tasks) {
        task.await??;
    }
    Ok(())
}

async fn try_each(items: Items, try_put: impl Fn(u64) -> bool) -> Outcome {
    for item in items {
        while !try_put(item) {
            yield_now().await;
        }
        if item % BURST == BURST - 1 {
            yield_now().await;
        }
    }
    Ok(())
}

#[derive(Clone, Default)]
struct Sum(Arc<AtomicU64>);

impl Sum {
    fn add(&self, batch: &[u64]) {
        self.0.fetch_add(batch.iter().sum(), Ordering::Relaxed);
    }

    /// Checks that every item came once.
    fn check(&self, items: u64) -> Outcome {
        let sum = self.0.load(Ordering::Relaxed);
        let expected = items * (items - 1) / 2;
        if sum == expected { Ok(()) } else { Err(format!("a sum of {sum}, not {expected}").into()) }
    }
}
