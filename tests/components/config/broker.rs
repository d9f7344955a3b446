use std::convert::Infallible;
use std::time::Duration;

use mtaio::pipeline::{Broker, BrokerSource, Reply};
use mtaio::time::Backoff;
use mtaio_sim::Sim;

use crate::config::table::{SOME, Table};

struct Empty;

impl Broker for Empty {
    type Message = ();
    type Error = Infallible;

    async fn fetch(&self, _: usize) -> Result<Vec<()>, Infallible> {
        Ok(Vec::new())
    }

    fn attempt(&self, (): &()) -> u32 {
        1
    }

    async fn reply(&self, (): &(), _: Reply<'_>) -> Result<(), Infallible> {
        Ok(())
    }
}

pub(crate) fn refuse(rt: &Sim, table: &mut Table) {
    let builder = || BrokerSource::builder(Empty);

    for of in
        ["pipeline::BrokerSourceBuilder::max_attempts", "pipeline::BrokerSourceBuilder::build"]
    {
        table.each(of, "max_attempts", [0_u32], SOME, |n| builder().max_attempts(n).build(rt));
    }
    assert!(builder().max_attempts(u32::MAX).build(rt).is_ok());

    let of = "pipeline::BrokerSourceBuilder::max_deliveries";
    table.each(of, "max_deliveries", [0_u32, 20], "more than `max_attempts`", |n| {
        builder().max_deliveries(n).build(rt)
    });

    let of = "pipeline::BrokerSourceBuilder::lease";
    let leases = [Duration::ZERO, Duration::from_millis(99), Duration::MAX];
    table.each(of, "lease", leases, "100 ms to 100 years", |it| builder().lease(it).build(rt));

    let backoff = Backoff::exponential(Duration::from_secs(1)).with_factor(0);
    assert_eq!(builder().backoff(backoff).build(rt).unwrap_err().field(), "factor");
}
