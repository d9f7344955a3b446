// Caches a load's error, so that callers get the same error for a while instead of starting another
// load.

use std::time::Duration;

use mtaio::error::FlattenErr;
use mtaio::{ConfigError, Runtime, TtlCache};

type Profiles = TtlCache<u32, String>;

fn profiles(rt: &impl Runtime) -> Result<Profiles, ConfigError> {
    let cache = TtlCache::builder(10_000)
        // A key fails for this long even after a brief error, so keep it short.
        .error_ttl(Duration::from_secs(5))
        // Turns a hang into an error, which is cached too.
        .finish_loads_within(Duration::from_secs(2));
    cache.build(rt)
}

async fn profile(profiles: &Profiles, id: u32) -> anyhow::Result<String> {
    Ok(profiles.get_or_refresh(&id, move || fetch_profile(id)).await.flatten_err()?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let profiles = profiles(&mtaio_tokio::Tokio::current()?)?;
    for _ in 0..100 {
        assert!(profile(&profiles, 13).await.is_err());
    }
    assert_eq!(profiles.stats().error_hits, 99); // Only the first call reached the origin.
    assert_eq!(profile(&profiles, 7).await?, "user 7"); // Other keys are unaffected.
    Ok(())
}

async fn fetch_profile(id: u32) -> anyhow::Result<String> {
    anyhow::ensure!(id != 13, "500 Internal Server Error"); // Your HTTP call.
    Ok(format!("user {id}"))
}
