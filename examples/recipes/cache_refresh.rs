// Reloads a value in the background if it is read shortly before it expires. Callers of a busy key
// then wait only for the key's first load.
//
// It runs in the simulator, so it also needs `mtaio-sim`.

use std::time::Duration;

use mtaio::error::FlattenErr;
use mtaio::{ConfigError, Runtime, RuntimeExt, TtlCache};

struct Rates(TtlCache<String, u32>);

impl Rates {
    fn new(rt: &impl Runtime) -> Result<Self, ConfigError> {
        let cache = TtlCache::builder(1_000)
            .default_ttl(Duration::from_mins(1))
            .refresh_ahead(0.8) // In the last 12 s.
            // If a refresh hangs, there is time for another.
            .finish_loads_within(Duration::from_secs(5))
            .max_refreshes(8); // Protects the origin.
        Ok(Self(cache.build(rt)?))
    }

    async fn get(&self, currency: &str) -> anyhow::Result<u32> {
        // A refresh polls the load in the background, so read any task-local here. An `async`
        // loader that reads one can cache another tenant's value.
        let owned = currency.to_owned(); // The load can outlive this call.
        Ok(self.0.get_or_refresh(currency, || fetch_rate(owned)).await.flatten_err()?)
    }
}

fn main() -> anyhow::Result<()> {
    mtaio_sim::Sim::run(0, async |rt| {
        // In virtual time, so the sleeps take none.
        let rates = Rates::new(&rt)?;
        for _ in 0..300 {
            rates.get("USD").await?;
            rt.sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(rates.0.stats().misses, 1); // In five minutes, only the first caller waited.
        Ok(())
    })
}

async fn fetch_rate(currency: String) -> anyhow::Result<u32> {
    println!("fetching the rate of {currency}");
    Ok(108) // Your HTTP call.
}
