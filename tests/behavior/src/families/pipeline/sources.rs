//! A stream and a broker of numbered items.

use std::future::pending;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::StreamExt;
use futures_util::stream::{BoxStream, unfold};
use mtaio::pipeline::{Outcome, Source};
use mtaio::{Instant, Runtime, RuntimeExt};

use super::SHAPES;
use crate::history::Guard;
use crate::service::Fault;
use crate::world::World;

pub(super) fn items(w: &World) -> u64 {
    match w.choose("stage", SHAPES) {
        "keyed_batch" => w.number("items", "4 12 30 30"), // Several batches for each key.
        _ => w.number("items", "4 4 12"),
    }
}

pub(super) fn stream(w: &World) -> BoxStream<'static, u64> {
    let next = async |(w, guard, item): (World, Guard, u64)| {
        read(&w, item).await.then_some((item, (w, guard, item + 1)))
    };
    unfold((w.clone(), w.guard("source"), 0), next).fuse().boxed()
}

/// Waits for an item, and returns whether there is one. A live source never ends.
async fn read(w: &World, item: u64) -> bool {
    if let Some(mean) = w.time("source_ms", "none 30 300") {
        w.sleep(w.about(mean, ("read", item))).await;
    }

    let exists = item < items(w);
    if exists {
        w.log("read", item);
    } else if w.flag("live") {
        pending::<()>().await;
    }
    exists
}

pub(super) struct Broker {
    w: World,
    next: AtomicU64,
}

pub(super) struct Receipt {
    item: u64,
    expiry: Option<Instant>,
    _guard: Guard,
}

impl Broker {
    pub(super) fn new(w: &World) -> Self {
        Self { w: w.clone(), next: AtomicU64::new(0) }
    }
}

impl Source for Broker {
    type Item = u64;
    type Receipt = Receipt;
    type Error = Fault;

    async fn take(&self) -> Result<Option<(u64, Receipt)>, Fault> {
        let w = &self.w;
        if !read(w, self.next.load(Ordering::Relaxed)).await {
            return Ok(None);
        }

        let item = self.next.fetch_add(1, Ordering::Relaxed);
        let lease = w.time("lease", "none none 600");
        let expiry = lease.map(|mean| w.now() + w.about(mean, ("lease", item)));
        Ok(Some((item, Receipt { item, expiry, _guard: w.guard(format_args!("receipt {item}")) })))
    }

    async fn settle(&self, receipt: &Receipt, outcome: &Outcome) -> Result<(), Fault> {
        let result = match outcome {
            Outcome::Finish => Ok(()),
            Outcome::Retry(why) => Err(format!("retry after {:?}: {why}", why.retry_after())),
            Outcome::GiveUp(why) => Err(format!("dead: {why}")),
            _ => Err("released".to_owned()),
        };
        self.w.outcome("settle", receipt.item, &result);

        if self.w.flag("real_settle") {
            self.w.call("settle", receipt.item).await?;
        }
        if result.is_ok() {
            self.w.deliver("finished");
        }
        Ok(())
    }

    async fn lost(&self, receipt: &Receipt) {
        match receipt.expiry {
            Some(expiry) => self.w.sleep_until(expiry).await,
            None => pending().await,
        }
    }
}
