//! Services whose own monitoring breaks.

use std::panic::resume_unwind;

use anyhow::Result;
use futures::FutureExt;
use mtaio::monitor::{Collection, Severity};

use super::service::{EVENT_END, EVENT_START, Fault, Service};
use crate::support::MINUTE;

/// The service raises an alert every ten minutes of the event.
pub(super) fn pager(service: &Service, fault: Fault) -> Result<()> {
    service.pager.set(fault).unwrap();
    for minute in [1, 11, 21] {
        service.at(EVENT_START + minute * MINUTE, |service| {
            service.monitor.alert(Severity::Critical, "the database is down");
        });
    }
    Ok(())
}

pub(super) fn monitor_stops(service: &Service) -> Result<()> {
    service.at(EVENT_START, |service| {
        let monitor = service.monitor.clone();
        service.spawn(async move { monitor.shutdown().await }.boxed());
    });
    service.at(EVENT_END, |service| drop(service.instance("a").unwrap()));
    Ok(())
}

pub(super) fn collector_panics(service: &Service) -> Result<()> {
    let clock = service.clone();
    service.registry.register(move |_: &mut Collection| {
        if clock.is_in_event() {
            resume_unwind(Box::new("the collector panics"));
        }
    })?;
    Ok(())
}
