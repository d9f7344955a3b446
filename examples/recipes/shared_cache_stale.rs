// Serves an expired value while the origin is down. The cache doesn't always have a stale value, so
// you still have to handle errors.
//
// It runs in the simulator, so it also needs `mtaio-sim`.

use std::{io, time::Duration};

use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio::error::FlattenErr;

fn main() -> anyhow::Result<()> {
    mtaio_sim::Sim::run(0, async |rt| {
        // In virtual time, so the sleep takes none.
        let shared = DistributedCache::<u32, u64>::builder()
            .namespace("prices")
            .node("cache-1", MemoryNode::new(&rt, 64 << 20)?)
            .default_ttl(Duration::from_mins(1))
            .build(&rt)?;
        let prices = LayeredCache::builder(&shared)
            .local_ttl(Duration::from_secs(1))
            // This can serve a value that was removed during an outage, so leave it off for
            // sessions and permissions.
            .stale_on_error(Duration::from_hours(1))
            .build()?;
        prices.get_or_load(&7, async || io::Result::Ok(Some(42))).await.flatten_err()?;

        rt.sleep(Duration::from_mins(10)).await; // The value expires, and the origin goes down.
        let price =
            prices.get_or_load(&7, async || Err(io::Error::other("down"))).await.flatten_err()?;
        assert_eq!(price, Some(42));
        Ok(())
    })
}
