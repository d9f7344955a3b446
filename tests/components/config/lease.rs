use std::time::Duration;

use mtaio::cache::{NodeError, NodeFuture};
use mtaio::lease::{Lease, LeaseReply, LeaseRequest, LeaseStore, Once};
use mtaio_sim::Sim;

use crate::config::table::Table;

/// Building makes no calls.
#[derive(Clone)]
struct Offline;

impl LeaseStore for Offline {
    fn hold<'a>(&'a self, _: LeaseRequest<'a>) -> NodeFuture<'a, LeaseReply> {
        Box::pin(async { Err(NodeError::unavailable("offline")) })
    }
}

pub(crate) fn refuse(rt: &Sim, table: &mut Table) {
    let (lease, once) = (|| Lease::builder(&Offline, "work"), || Once::builder(&Offline, "work"));
    let beyond = |days: u64| {
        [Duration::from_millis(9), Duration::from_secs(days * 86_400 + 1), Duration::MAX]
    };
    let (day, year) = ("10 ms to a day", "10 ms to 366 days");
    table.each("lease::LeaseBuilder::ttl", "ttl", beyond(1), day, |d| lease().ttl(d).build(rt));
    table.each("lease::OnceBuilder::ttl", "ttl", beyond(366), year, |d| once().ttl(d).build(rt));
    for of in ["lease::LeaseBuilder::timeout", "lease::LeaseBuilder::build"] {
        table.each(of, "timeout", beyond(1), day, |d| lease().timeout(d).build(rt));
    }
    for of in ["lease::OnceBuilder::timeout", "lease::OnceBuilder::build"] {
        table.each(of, "timeout", beyond(1), day, |d| once().timeout(d).build(rt));
    }
    let allowed = "1 to 128 bytes without `|`";
    table.each("lease::Lease::builder", "name", ["", "a|b"], allowed, |name| {
        Lease::builder(&Offline, name).build(rt)
    });
    table.each("lease::Once::builder", "name", ["", "a|b"], allowed, |name| {
        Once::builder(&Offline, name).build(rt)
    });
}
