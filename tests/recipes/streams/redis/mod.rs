//! The programs of "Redis Streams", on the simulated server.

mod in_sequence;
mod log_shipper;
mod worker;

use anyhow::Result;
use futures::StreamExt;
use mtaio::queue::Overflow;
use mtaio_redis::RedisNode;
use mtaio_redis::stream::{Consumer, Publisher};

use crate::jobs::simulated::mtaio_redis::start_server;
use crate::jobs::simulated::{call, net, sim, sleep};
use crate::support::SECOND;
use crate::support::tenants::{self, Condition, Outcome, TENANTS, Traffic};

/// The service that publishes the entries.
struct Shop {
    node: RedisNode,
    stream: &'static str,
}

impl Shop {
    /// Also starts the server.
    fn start(stream: &'static str) -> Result<Self> {
        start_server();
        let node = RedisNode::builder("redis://redis".parse()?).connect(&net().host("shop"))?;
        Ok(Self { node, stream })
    }

    /// Publishes an entry that is both an order and a log line.
    async fn publish(&self, tenant: u64, value: &str) -> Result<()> {
        let tenant = tenant.to_string();
        let fields =
            [("customer", &*tenant), ("tenant", &*tenant), ("cents", value), ("text", value)];
        Publisher::new(&self.node, self.stream, Overflow::Error(1_000_000))?
            .publish(fields)
            .await?;
        Ok(())
    }

    /// Returns the outcome three seconds after the last entry.
    async fn publish_all(&self, traffic: Traffic, condition: Condition) -> Result<Outcome> {
        let mut items = traffic.start(&sim(), condition);
        while let Some(item) = items.next().await {
            self.publish((traffic.tenant_of)(item), &item.to_string()).await?;
        }
        sleep(3 * SECOND).await;
        Ok(traffic.outcome())
    }

    async fn dead_letters(&self, group: &str) -> Result<usize> {
        let consumer = Consumer::builder(&self.node, self.stream, group).build(&sim())?;
        Ok(consumer.dead(None, 100).await?.len())
    }
}

/// Bills an order whose amount is its number, which takes 50 ms.
async fn charge(customer: &str, cents: u64) -> Result<()> {
    sleep(SECOND / 20).await;
    call(TENANTS[customer.parse::<usize>()?], cents).await?;
    tenants::record(&sim(), cents);
    Ok(())
}
