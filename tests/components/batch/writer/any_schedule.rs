//! Invariants for any schedule: on real threads, and with faults and cancellations.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use futures::future::join_all;
use mtaio::batch::{BatchWriter, FlushError};
use mtaio::queue::PutError;
use mtaio::time::{Backoff, timeout};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Cancel, Explore, Sim};
use mtaio_test::{
    Census, FAULTS, Host, SmolOwn, TokioCurrentThread, TokioMultiThread, WORKER, block_on,
    done_or_dropped, ms, on_every_runtime, scaled, survives, watched,
};

use super::{BoxError, HOUR, Invalid, Log, Reply};

const MAX_SIZE: usize = 3;
const MAX_PENDING: usize = 4;

/// A writer to an unreliable sink, and what became of each item.
#[derive(Clone)]
struct Audit {
    writer: BatchWriter<u32>,
    running: Census,
    /// The items whose put has begun.
    offered: Log<u32>,
    accepted: Log<u32>,
    /// The items whose `write` has begun. If it is cancelled, they may be accepted or not.
    awaited: Log<u32>,
    /// The items whose `write` has reported that they weren't sent.
    unsent: Log<u32>,
    written: Log<u32>,
    discarded: Log<u32>,
}

impl Audit {
    fn new(rt: &impl Runtime) -> Self {
        let running = Census::default();
        let written = Log::new();
        let discarded = Log::new();

        let shared = (rt.clone(), running.clone(), written.clone());
        let write = async move |items: Vec<u32>| {
            let (rt, running, written) = shared.clone();
            let _running = running.enter();
            assert!((1..=MAX_SIZE).contains(&items.len()));
            rt.sleep(ms(rt.entropy() % 3)).await;
            if rt.entropy() % 4 == 0 {
                return Reply::Down.into_result();
            }
            if items.contains(&3) {
                return Reply::Invalid.into_result();
            }
            for item in items {
                written.push(item);
            }
            Ok(())
        };
        let lost = discarded.clone();
        let writer = BatchWriter::builder(rt, MAX_SIZE)
            .max_pending(MAX_PENDING)
            .max_weight(8, |item| *item as usize % 5)
            .max_pending_weight(10)
            .max_delay(ms(2))
            .backoff(Backoff::constant(ms(2)))
            .on_discard(move |items, _| {
                for item in items {
                    lost.push(item);
                }
            })
            .build(write, |error: &BoxError| error.is::<Invalid>())
            .unwrap();
        Self {
            writer,
            running,
            offered: Log::new(),
            accepted: Log::new(),
            awaited: Log::new(),
            unsent: Log::new(),
            written,
            discarded,
        }
    }

    /// Adds rising items in every way, and flushes now and then.
    async fn produce(self, rt: impl Runtime, producer: u32) {
        let writer = &self.writer;

        for item in (100 * producer..).take(8) {
            self.offered.push(item);
            let result = match rt.entropy() % 5 {
                0 => Ok(writer.try_put(item)),
                1 => Ok(writer.put(item).await),
                2 | 3 => {
                    self.write(item, if rt.entropy().is_multiple_of(2) { ms(1) } else { HOUR })
                        .await;
                    continue;
                }
                _ => timeout(&rt, ms(1), writer.put(item)).await,
            };
            match result {
                Ok(Ok(())) => drop(self.accepted.push(item)),
                Ok(Err(error)) => assert_eq!(error.into_inner(), item),
                Err(_elapsed) => {}
            }
            assert!(writer.stats().pending <= MAX_PENDING);

            match rt.entropy() % 4 {
                0 => self.check_flush(self.accepted.all(), writer.flush(ms(4))).await,
                1 => self.check_flush(self.accepted.all(), writer.flush(HOUR)).await,
                _ => {}
            }
        }
    }

    async fn write(&self, item: u32, limit: Duration) {
        self.awaited.push(item);
        match self.writer.write(item, limit).await {
            Ok(()) => assert!(self.written.all().contains(&item), "`Ok` should follow the call"),
            Err(error) if error.is_invalid() => assert_eq!(item, 3),
            Err(error) if error.was_sent() => {}
            Err(_) => drop(self.unsent.push(item)),
        }
    }

    /// Returns the number of discards that a shutdown reports.
    fn lost_puts(&self) -> u64 {
        let awaited = self.awaited.all();
        self.discarded.all().iter().filter(|item| !awaited.contains(item)).count() as u64
    }

    async fn check_flush(
        &self,
        items: Vec<u32>,
        flush: impl Future<Output = Result<(), FlushError>>,
    ) {
        let result = flush.await;
        let mut ended = self.written.all();
        match result {
            Ok(()) => {}
            Err(error) if error.pending == 0 => ended.extend(self.discarded.all()),
            Err(_) => return,
        }
        assert!(items.iter().all(|item| ended.contains(item)), "a flush should not return early");
    }

    /// Checks a writer that has stopped, and whose producers have ended.
    fn check(&self) {
        let written = self.written.all();
        let discarded = self.discarded.all();
        let mut ended = [&*written, &discarded].concat();
        let mut accepted = self.accepted.all();
        accepted.extend(self.awaited.all().into_iter().filter(|item| ended.contains(item)));
        assert!(!self.unsent.all().iter().any(|item| written.contains(item)));
        ended.sort_unstable();
        accepted.sort_unstable();
        assert_eq!(ended, accepted, "each accepted item should be written or discarded once");

        for producer in BTreeSet::from_iter(written.iter().map(|item| item / 100)) {
            assert!(written.iter().filter(|item| *item / 100 == producer).is_sorted());
        }
        assert!(self.running.now() == 0 && self.running.most() <= 1);

        let stats = self.writer.stats();
        let rejected = self.offered.all().len() - accepted.len();
        let counts = [written.len(), discarded.len(), rejected].map(|count| count as u64);
        assert_eq!((stats.pending, [stats.written, stats.discarded, stats.rejected]), (0, counts));
    }
}

/// Which task has the name that the simulator drops at every await.
#[derive(Clone, Copy, PartialEq)]
enum Dropped {
    Producer,
    Closer,
}

async fn produce_and_shut_down<R: Runtime>(rt: R, dropped: Dropped) {
    let name = |task| if task == dropped { WORKER } else { "other" };
    let audit = Audit::new(&rt);
    let producers = [name(Dropped::Producer), "other", "other"].into_iter().zip(0..);
    let producers = Vec::from_iter(
        producers.map(|(name, id)| rt.spawn_named(name, audit.clone().produce(rt.clone(), id))),
    );

    let clock = rt.clone();
    let closing = audit.writer.clone();
    let closer = rt.spawn_named(name(Dropped::Closer), async move {
        clock.sleep(ms(clock.entropy() % 30)).await;
        closing.shutdown(ms(clock.entropy() % 8)).await
    });

    let first = done_or_dropped(closer.await).map(|result| result.map_err(|error| error.discarded));
    let second = audit.writer.shutdown(HOUR).await.map_err(|error| error.discarded);
    assert!(first.is_none_or(|first| first == second), "both shutdowns should agree");
    assert_eq!(second.err().unwrap_or(0), audit.lost_puts());

    for producer in join_all(producers).await {
        done_or_dropped(producer);
    }
    audit.check();
}

#[test]
fn each_item_ends_once_if_a_producer_is_cancelled_at_any_await() {
    survives(|rt| produce_and_shut_down(rt, Dropped::Producer));
}

#[test]
fn each_item_ends_once_if_a_shutdown_is_cancelled_at_any_await() {
    survives(|rt| produce_and_shut_down(rt, Dropped::Closer));
}

#[test]
fn each_item_ends_once_if_the_runtime_drops_the_task_at_any_await() {
    let cancel = Cancel::AtEveryAwait("mtaio batch writer");
    let explore = Explore::new().seeds(0..scaled(25)).faults(FAULTS).cancel(cancel);
    Sim::explore(explore, |rt| produce_and_shut_down(rt, Dropped::Closer));
}

async fn each_item_ends_once<R: Runtime>(rt: R) {
    for _ in 0..3 {
        produce_and_shut_down(rt.clone(), Dropped::Closer).await;
    }
}

/// With no shutdown to end their waits, a lost wakeup would leave a producer waiting forever.
async fn producers_finish_by_themselves<R: Runtime>(rt: R) {
    let audit = Audit::new(&rt);
    let producers = (0..4).map(|id| rt.spawn(audit.clone().produce(rt.clone(), id)));
    for producer in join_all(producers).await {
        producer.unwrap();
    }
    let _ = audit.writer.shutdown(HOUR).await;
    audit.check();
}

on_every_runtime!(each_item_ends_once, producers_finish_by_themselves);

fn serves_plain_threads<H: Host>() {
    const ITEMS: u32 = 2_000;
    H::run(async |rt| {
        let written = Log::new();
        let log = written.clone();
        let write = async move |items: Vec<u32>| {
            log.push(items);
            anyhow::Ok(())
        };
        let builder = BatchWriter::builder(&rt, 16).max_pending(40).max_delay(HOUR);
        let writer = builder.build(write, |_| false).unwrap();

        let produce = |first| {
            for item in first..first + ITEMS {
                if let Err(PutError::Full(item)) = writer.try_put(item) {
                    block_on(writer.put(item)).unwrap();
                }
            }
            block_on(writer.flush(HOUR)).unwrap();
        };
        thread::scope(|scope| {
            scope.spawn(|| produce(0));
            scope.spawn(|| produce(ITEMS));
        });

        let (first, second): (Vec<_>, Vec<_>) =
            written.all().concat().into_iter().partition(|item| *item < ITEMS);
        assert!(first.into_iter().chain(second).eq(0..2 * ITEMS));
        writer.shutdown(HOUR).await.unwrap();
    });
}

#[test]
fn threads_without_a_runtime_can_put_and_flush() {
    watched("tokio", serves_plain_threads::<TokioMultiThread>);
    watched("smol", serves_plain_threads::<SmolOwn>);
}

fn outlives<H: Host>() {
    let discarded = Log::new();
    let lost = discarded.clone();
    let hang = |_: Vec<u32>| std::future::pending::<anyhow::Result<()>>();
    let (rt, writer) = H::run(async |rt| {
        let builder = BatchWriter::builder(&rt, 1).max_pending(2).on_discard(move |items, _| {
            lost.push(items);
        });
        let writer = builder.build(hang, |_| false).unwrap();
        super::fill(&writer, [1, 2]);
        (rt, writer)
    });

    assert_eq!(block_on(writer.put(3)), Err(PutError::Closed(3)));
    assert_eq!(block_on(writer.flush(HOUR)).unwrap_err().discarded, 2);
    assert_eq!(block_on(writer.shutdown(HOUR)).unwrap_err().discarded, 2);
    assert_eq!(discarded.all(), [[1, 2]]);

    let late = BatchWriter::builder(&rt, 1).build(hang, |_| false).unwrap();
    assert_eq!(late.try_put(4), Err(PutError::Closed(4)));
    block_on(late.shutdown(HOUR)).unwrap();
}

#[test]
fn nothing_waits_for_a_runtime_that_is_gone() {
    watched("tokio", outlives::<TokioCurrentThread>);
    watched("smol", outlives::<SmolOwn>);
}
