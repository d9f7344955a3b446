//! The log shipper. A line's text is its number.

use std::cell::RefCell;

use mtaio::time::timeout;
use mtaio::{RuntimeExt, Task};

use super::Shop;
use crate::jobs::simulated::{call, sim, simulate, sleep};
use crate::support::tenants::{self, Condition, Outcome, TENANTS, Traffic};
use crate::support::{Fault, MINUTE, SECOND, Service};

recipe!("examples/recipes/stream_log_shipper.rs", post);

mod patient {
    recipe!("examples/recipes/stream_tenant_outage.rs");

    pub(super) fn consumer(node: &RedisNode) -> Result<Consumer, ConfigError> {
        logs(&super::sim(), node)
    }
}

/// Is called for each line of a request that has reached its tenant.
const INDEX: Service = Service("index");

thread_local!(static IDS: RefCell<Vec<String>> = RefCell::default());

async fn post(lines: &[Line]) -> anyhow::Result<Vec<u16>> {
    let tenant = TENANTS[lines[0].tenant.parse::<usize>()?];
    timeout(&sim(), 5 * SECOND, call(tenant, 0)).await??;

    let mut statuses = Vec::new();
    for line in lines {
        let number = line.text.parse()?;
        IDS.with_borrow_mut(|ids| ids.push(line.id.clone()));
        statuses.push(match call(INDEX, number).await {
            Ok(()) => {
                tenants::record(&sim(), number);
                201
            }
            Err(error) if error.is::<GiveUp>() => 400,
            Err(_) => 429,
        });
    }
    Ok(statuses)
}

fn start(logs: Consumer) -> Task<anyhow::Result<()>> {
    sim().spawn(async move { ship(&sim(), &logs, &CancellationToken::new()).await })
}

#[test]
fn only_a_line_that_failed_is_resent_and_a_rejected_one_becomes_a_dead_letter() {
    simulate(async || {
        let shop = Shop::start("logs")?;
        let _shipper = start(Consumer::builder(&shop.node, "logs", "shipper").build(&sim())?);
        INDEX.poison(Fault::Reject, [0]);
        INDEX.inject(Fault::Fail, 2..=2);
        for number in ["0", "1", "2"] {
            shop.publish(0, number).await?;
        }

        sleep(10 * SECOND).await;
        assert_eq!((INDEX.called(), shop.dead_letters("shipper").await?), (vec![0, 1, 2, 1], 1));
        IDS.with_borrow(|ids| assert_eq!(ids[1], ids[3], "a line should keep its id"));
        Ok(())
    });
}

#[test]
fn no_line_is_lost_in_a_hang_or_a_throttle() {
    for (condition, max_wait) in [
        (Condition::OneKeyHangs, 2 * SECOND),
        (Condition::OneCallHangsOnce, 2 * SECOND),
        (Condition::OneTenantStaysThrottled(5 * SECOND), 2 * SECOND),
        (Condition::EveryoneIsThrottledBriefly(5 * SECOND), 15 * SECOND),
    ] {
        simulate(async || {
            let shop = Shop::start("logs")?;
            let _shipper = start(Consumer::builder(&shop.node, "logs", "shipper").build(&sim())?);
            let traffic = Traffic { per_second: 10, seconds: 30, tenant_of: tenants::in_turn };
            let Outcome { others, .. } = shop.publish_all(traffic, condition).await?;
            assert!(others.missing == 0 && others.longest < max_wait, "{condition:?}: {others:?}");

            TENANTS[0].recover();
            sleep(40 * SECOND).await;
            assert_eq!(traffic.outcome().first.missing, 0, "{condition:?}");
            Ok(())
        });
    }
}

#[test]
fn the_longer_backoff_retries_a_failed_line_after_30_to_60_s() {
    simulate(async || {
        let shop = Shop::start("logs")?;
        let _shipper = start(patient::consumer(&shop.node)?);
        TENANTS[0].inject(Fault::Fail, 1..=3);
        shop.publish(0, "7").await?;

        sleep(MINUTE / 2).await;
        assert_eq!(TENANTS[0].called().len(), 3, "only the stage should have retried");
        sleep(40 * SECOND).await;
        assert_eq!(INDEX.succeeded(), [7]);
        Ok(())
    });
}
