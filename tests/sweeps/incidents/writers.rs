//! Services with a batch writer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::ready;
use mtaio::batch::{BatchWriter, BatchWriterBuilder};

use super::service::{Fault, Service, TICK};

/// Watches the writer, and puts the number of each request.
fn audit(service: &Service, writer: BatchWriter<u32>) -> Result<()> {
    let watched = writer.clone();
    service.registry.watch("audit", move || watched.stats())?;
    service.every(TICK, move |number| ready(writer.try_put(number)));
    Ok(())
}

fn with_fault(service: &Service, builder: BatchWriterBuilder<u32>, fault: Fault) -> Result<()> {
    let write = service.dependency(fault);
    audit(service, builder.build(move |_| write(), |_| false)?)
}

/// The default settings, with room for all items of the event.
pub(super) fn writer(service: &Service, fault: Fault) -> Result<()> {
    with_fault(service, BatchWriter::builder(&service.rt, 100), fault)
}

/// During the event, every call succeeds, but the sink takes only half of the items that arrive.
pub(super) fn falls_behind(service: &Service) -> Result<()> {
    with_fault(service, BatchWriter::builder(&service.rt, 2).max_pending(20), Fault::Slow(12))
}

/// During the event, one item in twenty is invalid.
pub(super) fn invalid_items(service: &Service) -> Result<()> {
    let own = service.clone();
    let write = async move |items: Vec<u32>| {
        ensure!(!own.is_in_event() || items.iter().all(|item| item % 20 != 0), "400 Bad Request");
        Ok(())
    };
    audit(service, BatchWriter::builder(&service.rt, 100).build(write, |_| true)?)
}

/// Every third call fails, and its retry succeeds.
pub(super) fn flaky(service: &Service, max_delay: Duration) -> Result<()> {
    let calls = Arc::new(AtomicU32::new(0));
    let write = async move |_| {
        ensure!(calls.fetch_add(1, Ordering::Relaxed) % 3 != 1, "connection reset");
        Ok(())
    };
    let builder = BatchWriter::builder(&service.rt, 1_000).max_delay(max_delay);
    audit(service, builder.build(write, |_| false)?)
}
