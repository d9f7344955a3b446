//! The guide's recipe "A slow tenant", with 100 tenants and 200 lines a second.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use mtaio::error::FlattenErr;
use mtaio::keyed::PerKey;
use mtaio::pipeline::{Batch, pipeline};
use mtaio::policy::{CircuitBreaker, DynPolicy, Policy, Retry};
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::Record;

include!("slow_tenant_recipe.rs");

const OUTAGE: Duration = Duration::from_secs(120);
const LINES: u64 = 200 * 200;

struct Line {
    tenant: u64,
    arrival: Instant,
    hangs: bool,
    fails_until: Instant,
    rt: Sim,
    /// The tenant, arrival and delay of each line that was written.
    written: Record<(u64, Instant, Duration)>,
}

async fn post(lines: &[Line]) -> anyhow::Result<()> {
    let Line { hangs, fails_until, rt, written, .. } = &lines[0];
    if *hangs {
        return pending().await;
    }
    anyhow::ensure!(rt.now() >= *fails_until, "connection refused");

    rt.sleep(ms(50)).await;
    for line in lines {
        written.push((line.tenant, line.arrival, rt.now() - line.arrival));
    }
    Ok(())
}

/// Returns the median and the longest delay of the healthy tenants, while the first `down` hang.
fn healthy_delays(down: u64, tenant_of: fn(u64) -> u64) -> (Duration, Duration) {
    Sim::run(0, |rt| async move {
        let written = Record(Arc::default());
        let start = rt.now();
        let lines = stream::iter(0..LINES).then(|n| {
            let tenant = tenant_of(n);
            let arrival = start + ms(5 * n);
            let hangs = tenant < down && arrival < start + OUTAGE;
            let line = Line {
                tenant,
                arrival,
                hangs,
                fails_until: start,
                rt: rt.clone(),
                written: written.clone(),
            };
            async move {
                line.rt.sleep_until(arrival).await;
                line
            }
        });
        let lost = ship(&rt, lines).await.expect("the run should succeed");

        let mut written = written.all();
        assert_eq!(written.len() as u64 + lost, LINES);
        for tenant in 0..down {
            assert!(written.iter().any(|line| line.0 == tenant), "tenant {tenant} should recover");
        }
        written.retain(|line| line.0 >= down);
        assert_eq!(written.len(), (0..LINES).filter(|n| tenant_of(*n) >= down).count());

        written.retain(|line| line.1 < start + OUTAGE);
        written.sort_unstable_by_key(|line| line.2);
        let delays = (written[written.len() / 2].2, written[written.len() - 1].2);
        println!("{down} down: median and longest delay {delays:?}");
        delays
    })
}

#[test]
fn ten_tenants_that_are_down_do_not_delay_the_others() {
    let (median, longest) = healthy_delays(10, |n| n % 100);
    assert!(median < ms(1_000) && longest < ms(2_000));
}

#[test]
fn a_busy_tenant_that_is_down_delays_the_others_only_until_its_breaker_opens() {
    for down in [1, 10] {
        let (median, longest) =
            healthy_delays(down, |n| if n % 10 == 0 { n / 10 % 100 } else { 0 });
        assert!(median < ms(1_000) && longest < ms(20_000));
    }
}

#[test]
fn a_brief_outage_loses_no_lines() {
    Sim::run(0, |rt| async move {
        let lines = stream::iter(0..100).map(|tenant| Line {
            tenant,
            arrival: rt.now(),
            hangs: false,
            fails_until: rt.now() + ms(3_000),
            rt: rt.clone(),
            written: Record(Arc::default()),
        });
        assert_eq!(ship(&rt, lines).await.expect("the run should succeed"), 0);
    });
}

#[test]
fn the_guide_shows_the_tested_code() {
    let guide = include_str!("../../../docs/components/pipeline_batches.md");
    assert!(guide.contains(include_str!("slow_tenant_recipe.rs")));
}
