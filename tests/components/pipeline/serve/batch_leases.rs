//! The leases and outcomes of messages that share a batch.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::select;
use mtaio::pipeline::{Batch, Outcome, Parallel, Source, pipeline};
use mtaio::{CancellationToken, Instant, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{LONG, ms};

use crate::pipeline::Record;
use crate::pipeline::stalling::Stalling;

const BATCH: Batch = Batch::size(20).within(ms(10));

/// Delivers each message once.
struct Broker {
    rt: Stalling,
    messages: u64,
    next: AtomicU64,
    /// Selects the messages whose leases end after 100 ms, or when they are `revoked`.
    expires: fn(u64) -> bool,
    expiry: Instant,
    revoked: CancellationToken,
    lease_polls: AtomicU64,
    /// For each retried message, whether it was interrupted.
    interrupted: Record<bool>,
}

impl Broker {
    fn new(sim: Sim, messages: u64, expires: fn(u64) -> bool) -> Self {
        Self {
            expiry: sim.now() + ms(100),
            rt: Stalling::new(sim),
            messages,
            next: AtomicU64::new(0),
            expires,
            revoked: CancellationToken::new(),
            lease_polls: AtomicU64::new(0),
            interrupted: Record::default(),
        }
    }
}

impl Source for Broker {
    type Item = u64;
    type Receipt = u64;
    type Error = Infallible;

    async fn take(&self) -> Result<Option<(u64, u64)>, Infallible> {
        let n = self.next.fetch_add(1, Ordering::SeqCst);
        Ok((n < self.messages).then_some((n, n)))
    }

    async fn settle(&self, _: &u64, outcome: &Outcome) -> Result<(), Infallible> {
        if let Outcome::Retry(failure) = outcome {
            self.interrupted.push(failure.is_interruption());
        }
        Ok(())
    }

    async fn lost(&self, n: &u64) {
        let mut lost = pin!(async {
            if !(self.expires)(*n) {
                return pending().await;
            }
            select(self.rt.sleep_until(self.expiry), self.revoked.cancelled()).await;
        });
        poll_fn(|cx| {
            self.lease_polls.fetch_add(1, Ordering::SeqCst);
            lost.as_mut().poll(cx)
        })
        .await;
    }
}

async fn same<T>(value: T) -> Result<T, String> {
    Ok(value)
}

#[test]
fn every_lost_lease_of_a_batch_is_counted_and_the_rest_is_interrupted() {
    let whole = async |_: Vec<u64>| pending::<Result<(), String>>().await;
    let each = async |_: Vec<u64>| pending::<Vec<Result<(), String>>>().await;
    let row = async |_: u64| pending::<Result<(), String>>().await;
    for work in [
        pipeline::<String>().batch(BATCH, whole).build().unwrap().boxed(),
        pipeline::<String>().batch_each(BATCH, each).flat_map(Some).build().unwrap().boxed(),
        pipeline::<String>()
            .batch(BATCH, same)
            .flat_map(|rows: Vec<u64>| rows)
            .then(row)
            .build()
            .unwrap()
            .boxed(),
    ] {
        Sim::run(0, async |rt| {
            let broker = Broker::new(rt.clone(), 20, |_| true);
            assert_eq!(work.serve(&broker.rt, &broker).await.lost, 20);

            let broker = Broker::new(rt, 20, |n| n % 4 == 1);
            assert_eq!(work.serve(&broker.rt, &broker).await.lost, 5);
            assert_eq!(broker.interrupted.all(), [true; 15]);
        });
    }
}

#[test]
fn an_interruption_does_not_hide_a_later_failure() {
    Sim::run(0, |rt| async move {
        let broker = Broker::new(rt, 2, |n| n == 0);
        let write = async |rows: Vec<u64>| {
            if rows.contains(&0) { pending().await } else { Err::<(), _>("rejected") }
        };
        let rows = pipeline::<String>().flat_map(|n: u64| [n; 15]);
        let work = rows.batch(BATCH, write).build().unwrap();
        assert_eq!(work.serve(&broker.rt, &broker).await.lost, 1);
        assert_eq!(broker.interrupted.all(), [false]);
    });
}

#[test]
fn the_lease_checks_per_row_do_not_grow_with_the_batch() {
    let [small, large] = [10, 500].map(|size| {
        Sim::run(0, |rt| async move {
            let broker = Broker::new(rt, 500, |_| false);
            let work = pipeline::<String>()
                .batch(Batch::size(size).within(LONG), same)
                .flat_map(|rows: Vec<u64>| rows)
                .map_async(Parallel::unordered(4), same)
                .then(same)
                .build()
                .unwrap();
            assert_eq!(work.serve(&broker.rt, &broker).await.finished, 500);
            broker.lease_polls.into_inner()
        })
    });
    println!("{small} polls in batches of 10, {large} in a batch of 500");
    assert!(large <= small);
}

#[test]
fn no_row_starts_after_a_stall_or_a_revocation_has_cost_a_lease() {
    for is_revoked in [false, true] {
        Sim::run(0, |rt| async move {
            let broker = Broker::new(rt, 20, |n| n == 13);
            let written = Record::default();
            let record = written.clone();
            let clock = broker.rt.clone();
            let revoked = broker.revoked.clone();
            let write = async move |row: u64| {
                record.push(row);
                match row {
                    2 if is_revoked => revoked.cancel(),
                    1 => clock.stall(99),
                    2 => clock.stall(1),
                    _ => {}
                }
                same(row).await
            };

            let rows = pipeline::<String>().batch(BATCH, same).flat_map(|rows: Vec<u64>| rows);
            let report = rows.then(write).build().unwrap().serve(&broker.rt, &broker).await;
            assert_eq!((written.all(), report.lost, report.retried), (vec![0, 1, 2], 1, 19));
        });
    }
}

#[test]
fn a_hung_message_does_not_keep_its_batch_from_being_finished_in_a_drain() {
    Sim::run(0, |rt| async move {
        let broker = Broker::new(rt.clone(), 10, |_| false);
        let look_up = async move |n: u64| {
            rt.sleep(if n == 3 { LONG } else { ms(1) }).await;
            same(n).await
        };
        let looked_up = pipeline::<String>().map_async(Parallel::unordered(4), look_up);
        let work = looked_up.batch(BATCH.within(LONG), same).build().unwrap();
        let report = work.serve(&broker.rt, &broker).drain_within(ms(100)).await;
        assert_eq!((report.finished, report.given_back), (9, 1));
    });
}

#[test]
fn batch_each_can_fail_as_a_whole_and_still_skip_single_rows_later() {
    Sim::run(0, |rt| async move {
        let broker = Broker::new(rt, 40, |_| false);
        let embed = async |rows: Vec<u64>| match rows[0] {
            0 => rows.into_iter().map(Ok).collect(),
            _ => vec![Err(Arc::new(io::Error::other("status 503"))); rows.len()],
        };
        let work = pipeline::<anyhow::Error>()
            .batch_each(BATCH, embed)
            .then(async |row: u64| row.checked_sub(1).ok_or_else(|| io::Error::other("malformed")))
            .skip(|_| true)
            .build()
            .unwrap();
        let report = work.serve(&broker.rt, &broker).await;
        assert_eq!((report.finished, report.given_up), (19, 1));
        assert_eq!(broker.interrupted.all(), [false; 20]);
    });
}
