//! Hot reload: a client applies each new version of its settings file while requests are in flight.
//! No request fails, and an invalid version changes nothing. Needs mtaio's `serde` feature.
//!
//! ```text
//! cargo run --example live_settings -- --runtime smol
//! ```

mod common;

use std::path::Path;
use std::{env, fs, io, process};

use futures::future::{join, try_join_all};
use mtaio::limit::RateLimiter;
use mtaio::policy::{Always, Attempt, Policy};
use mtaio::settings::SettingsFile;
use mtaio::{Runtime, RuntimeExt};

#[derive(Clone)]
struct PriceClient {
    file: SettingsFile,
    policy: Policy<io::Error>,
    limiter: RateLimiter,
}

impl PriceClient {
    fn open(rt: &impl Runtime, path: &Path) -> anyhow::Result<Self> {
        let file = SettingsFile::open(path, |text| serde_json::from_str(text))?;
        let settings = file.current();
        let policy = Policy::builder(rt).settings(settings.policy("prices")?, Always)?.build()?;
        let limiter = settings.rate_limit("prices")?.build(rt)?;
        Ok(Self { file, policy, limiter })
    }

    /// Call this on SIGHUP. It does blocking I/O. For periodic checks, use `reload_every` instead.
    fn reload(&self) -> anyhow::Result<bool> {
        Ok(self.file.reload(&[("prices", &self.policy), ("prices", &self.limiter)])?)
    }

    async fn price(&self, product: u32) -> anyhow::Result<u32> {
        self.limiter.acquire().await?;
        // Stands in for a service where some requests need a retry.
        let request = async move |attempt: Attempt| {
            if product == 40 && attempt.is_first() { Err(io::Error::other("busy")) } else { Ok(42) }
        };
        Ok(self.policy.run(request).await?)
    }
}

fn write_settings(path: &Path, rate: &str, max_attempts: u32) -> io::Result<()> {
    println!("writing the settings: rate = {rate}, max_attempts = {max_attempts}");
    let settings = serde_json::json!({
        "policies": { "prices": { "retry": { "max_attempts": max_attempts } } },
        "rate_limits": { "prices": { "rate": rate, "burst": 10 } },
    });
    fs::write(path, format!("{settings:#}"))
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    let path = env::temp_dir().join(format!("mtaio-live-settings-{}.json", process::id()));
    write_settings(&path, "500/s", 3)?;
    let client = PriceClient::open(&rt, &path)?;

    for (rate, max_attempts) in [("1000/s", 5), ("2000/s", 0), ("800/s", 4)] {
        write_settings(&path, rate, max_attempts)?;
        let requests = try_join_all((0..50).map(|product| client.price(product)));
        let reloader = client.clone();
        let (prices, reloaded) = join(requests, rt.unblock(move || reloader.reload())).await;

        if let Err(error) = reloaded? {
            println!("  rejected: {}", error.root_cause());
        }
        println!("  {} requests succeeded; the limit is {}", prices?.len(), client.limiter.rate());
    }
    Ok(fs::remove_file(path)?)
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
