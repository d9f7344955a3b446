//! A sink that fails on demand, and the conditions that every writer which retries has to meet.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;

use futures::StreamExt;
use mtaio::batch::BatchWriter;
use tokio::time::sleep;

use crate::support::callers::with_deadline;
use crate::support::sweeps::assert_fills_batches_while_slow;
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

/// Its argument is the number of items.
pub(super) const SINK: Service = Service("the sink");

thread_local!(static STORED: RefCell<Vec<u64>> = RefCell::default());

pub(super) async fn write(items: Vec<u64>) -> anyhow::Result<()> {
    let count = items.len() as u64;
    SINK.write(count, || STORED.with_borrow_mut(|stored| stored.extend(items))).await
}

pub(super) fn reset() {
    SINK.reset();
    STORED.take();
}

/// Returns the items that an idempotent sink would hold, in the order of arrival.
pub(super) fn stored() -> Vec<u64> {
    let mut seen = BTreeSet::new();
    STORED.with_borrow(|stored| stored.iter().copied().filter(|item| seen.insert(*item)).collect())
}

#[track_caller]
pub(super) fn assert_stored(items: Range<u64>) {
    let stored = stored();
    let is_complete = stored.iter().copied().eq(items.clone());
    assert!(is_complete, "expected {items:?} in order, found {} items", stored.len());
}

/// A recipe's writer.
pub(super) struct Recipe<'a, T> {
    pub(super) start: &'a dyn Fn() -> BatchWriter<T>,
    /// Makes the item that the recipe's stand-in passes to [`write`] as this number.
    pub(super) item: fn(u64) -> T,
    pub(super) max_size: u64,
}

impl<T> Recipe<'_, T> {
    pub(super) async fn assert_survives_faults(&self) {
        self.through_incidents().await;
        self.at_a_shutdown_after_an_outage().await;
        self.at_a_shutdown_during_an_outage().await;
        self.under_a_deadline().await;
        self.while_slow().await;
        self.after_an_overload().await;
        self.with_many_instances().await;
    }

    fn restart(&self) -> BatchWriter<T> {
        reset();
        (self.start)()
    }

    fn put(&self, writer: &BatchWriter<T>, items: Range<u64>) {
        items.for_each(|number| writer.try_put((self.item)(number)).unwrap());
    }

    async fn through_incidents(&self) {
        let writer = self.restart();
        let faults = [
            Fault::Fail,
            Fault::Hang,
            Fault::Throttle(MINUTE),
            Fault::LoseResponse,
            Fault::CommitAfter(40 * SECOND),
        ];
        for (first, fault) in (0..).step_by(120).zip(faults.repeat(2)) {
            SINK.start_incident(fault);
            for number in first..first + 120 {
                self.put(&writer, number..number + 1);
                sleep(SECOND).await;
            }

            SINK.recover();
            sleep(7 * MINUTE).await; // The longest timeout, and a backoff.
            assert_eq!(writer.stats().pending, 0, "after {fault:?}");
            assert_stored(0..first + 120);
        }
        writer.shutdown(SECOND).await.unwrap();
    }

    async fn at_a_shutdown_after_an_outage(&self) {
        for outage in (100..130).step_by(5) {
            let writer = self.restart();
            SINK.start_incident(Fault::Fail);
            self.put(&writer, 0..self.max_size + 1);
            sleep(outage * SECOND).await;

            SINK.recover();
            writer.shutdown(SECOND).await.unwrap();
            assert_stored(0..self.max_size + 1);
        }
    }

    async fn at_a_shutdown_during_an_outage(&self) {
        for fault in [Fault::Fail, Fault::Hang, Fault::Throttle(MINUTE)] {
            let writer = self.restart();
            SINK.start_incident(fault);
            self.put(&writer, 0..3);

            let shutdown = tokio::time::timeout(6 * SECOND, writer.shutdown(5 * SECOND));
            let error = shutdown.await.expect("it should keep its limit").unwrap_err();
            assert_eq!(error.discarded, 3, "during {fault:?}");
        }
    }

    async fn under_a_deadline(&self) {
        let create = async {
            let writer = self.restart();
            SINK.start_incident(Fault::Delay(2 * SECOND));
            self.put(&writer, 0..3);
            writer
        };
        let writer = with_deadline(SECOND, create).await.unwrap();
        sleep(5 * SECOND).await;
        assert_stored(0..3);
        writer.shutdown(SECOND).await.unwrap();
    }

    async fn while_slow(&self) {
        let writer = self.restart();
        assert_fills_batches_while_slow(SINK, self.max_size as u32, SECOND, async |mut items| {
            while let Some(number) = items.next().await {
                writer.put((self.item)(number)).await.unwrap();
            }
            writer.shutdown(MINUTE).await.unwrap();
        })
        .await;
        assert_stored(0..25 * self.max_size);
    }

    /// Items arrive at twice the capacity, and then at two thirds of it.
    async fn after_an_overload(&self) {
        let writer = self.restart();
        SINK.set_capacity(Capacity { concurrency: 1, latency: 6 * SECOND });
        for batch in 0..24 {
            self.put(&writer, batch * self.max_size..(batch + 1) * self.max_size);
            sleep(if batch < 6 { 3 * SECOND } else { 9 * SECOND }).await;
        }

        assert_stored(0..24 * self.max_size);
        assert_eq!(SINK.called().len(), 24, "no call should be retried");
        writer.shutdown(SECOND).await.unwrap();
    }

    /// After the outage, the sink needs longer for one call of each writer than their first timeout.
    async fn with_many_instances(&self) {
        let mut writers = vec![self.restart()];
        writers.resize_with(20, self.start);
        SINK.start_incident(Fault::Fail);
        for (number, writer) in (0..).zip(&writers) {
            self.put(writer, number..number + 1);
        }
        sleep(MINUTE).await;

        SINK.recover();
        SINK.set_capacity(Capacity { concurrency: 1, latency: 3 * SECOND });
        for writer in &writers {
            finish(writer.flush(10 * MINUTE)).await.unwrap();
            writer.shutdown(SECOND).await.unwrap();
        }
        assert_eq!(stored().len(), 20);
    }
}
