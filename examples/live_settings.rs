//! Hot reload: a service reads its settings from a file, and applies each new version while serving
//! requests. No request fails, and an invalid version changes nothing.
//!
//! ```text
//! cargo run --example live_settings --features serde -- --runtime smol
//! ```
//!
//! It prints the outcome for each version, and exits with an error if one is unexpected.

#[path = "common/checked.rs"]
mod common;

use std::convert::Infallible;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{env, fs, io, process};

use mtaio::limit::RateLimiter;
use mtaio::policy::{Always, Attempt, BoxPolicy, Policy};
use mtaio::settings::{ServiceSettings, SettingsFile};
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Runtime, RuntimeExt};

use self::common::Journal;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

type AnyError = Box<dyn Error + Send + Sync>;

/// Fetches prices from another service, with settings that can be reloaded.
#[derive(Clone)]
struct Prices {
    policy: BoxPolicy<u32, io::Error>,
    rate: RateLimiter,
    requests: Arc<AtomicU32>,
}

impl Prices {
    fn open<R: Runtime>(rt: &R, settings: &ServiceSettings) -> Result<Self, AnyError> {
        let policy =
            Policy::builder(rt).settings(settings.policy("prices")?, Always)?.build()?.boxed();
        let rate = settings.rate_limit("prices")?.build(rt)?;
        Ok(Self { policy, rate, requests: Arc::default() })
    }

    /// The other service is busy on the first attempt of every tenth request.
    async fn price<R: Runtime>(&self, rt: &R) -> Result<u32, AnyError> {
        self.rate.acquire().await?;
        let (rt, number) = (rt.clone(), self.requests.fetch_add(1, Ordering::Relaxed));
        let ask = async move |attempt: Attempt| {
            rt.sleep(ms(1)).await;
            if attempt.is_first() && number % 10 == 9 {
                Err(io::Error::other("busy"))
            } else {
                Ok(42)
            }
        };
        Ok(self.policy.run(ask).await?)
    }
}

/// Applies the file if its contents have changed, and records the outcome.
async fn reload(
    (prices, file, journal): (Prices, SettingsFile, Journal),
) -> Result<(), Infallible> {
    match file.reload(&[("prices", &prices.policy), ("prices", &prices.rate)]) {
        Ok(false) => {}
        Ok(true) => journal.note(format_args!("applied: {}", prices.rate.rate())),
        Err(error) => {
            // The reason is preceded by the file name, and followed by the position in the file.
            let reason = error.source().map(ToString::to_string).unwrap_or_default();
            let reason = reason.split(" at line").next().unwrap_or_default();
            journal.note(format_args!("refused: {reason}"));
        }
    }
    Ok(())
}

/// Replaces the file atomically, so that readers never see a partial write.
fn save(file: &Path, rate: &str, attempts: u32) -> Result<(), AnyError> {
    let policy =
        format!(r#"{{ "retry": {{ "max_attempts": {attempts}, "first_delay": "1ms" }} }}"#);
    let rate = format!(r#"{{ "rate": "{rate}", "burst": 10 }}"#);
    let text = format!(
        r#"{{ "policies": {{ "prices": {policy} }}, "rate_limits": {{ "prices": {rate} }} }}"#
    );
    let new = file.with_extension("new");
    fs::write(&new, text)?;
    Ok(fs::rename(new, file)?)
}

async fn serve<R: Runtime>(rt: &R, file: &Path, sabotage: bool) -> Result<(), AnyError> {
    let journal = Journal::default();
    save(file, "1000/s", 3)?;
    let settings = SettingsFile::open(file, |text| serde_json::from_str(text))?;
    let prices = Prices::open(rt, &settings.current())?;
    let (stop, failed) = (CancellationToken::new(), Arc::new(AtomicU32::new(0)));
    let tasks = Supervisor::new(rt, &stop);
    let watcher = (prices.clone(), settings, journal.clone());
    tasks.try_spawn_every("settings", ms(5), async move || reload(watcher).await)?;

    let clients: Vec<_> = (0..8)
        .map(|_| {
            let (own, prices) = (rt.clone(), prices.clone());
            let (stop, failed) = (stop.clone(), Arc::clone(&failed));
            rt.spawn(async move {
                while !stop.is_cancelled() {
                    if prices.price(&own).await.is_err() {
                        failed.fetch_add(1, Ordering::Relaxed);
                    }
                }
            })
        })
        .collect();

    // With a single attempt, some requests would fail.
    let attempts = if sabotage { 1 } else { 5 };
    for (rate, attempts) in [("2000/s", attempts), ("3000/s", 0), ("5000/min", 4)] {
        rt.sleep(ms(60)).await;
        save(file, rate, attempts)?;
    }
    rt.sleep(ms(60)).await;
    tasks.shutdown(Duration::ZERO).await?; // The watcher has nothing to finish.
    for client in clients {
        client.await?;
    }
    journal.note(format_args!("failed requests: {}", failed.load(Ordering::Relaxed)));
    Ok(journal.is(&EXPECTED)?)
}

const EXPECTED: [&str; 4] = [
    "applied: 2000/s",
    "refused: invalid `policies.prices.retry.max_attempts`: 0, expected 1 or more",
    "applied: 5000/min",
    "failed requests: 0",
];

async fn day<R: Runtime>(rt: R, sabotage: bool) -> Result<(), String> {
    let file = env::temp_dir().join(format!("mtaio-live-settings-{}.json", process::id()));
    let served = serve(&rt, &file, sabotage).await;
    let removed = fs::remove_file(&file);
    served.map_err(|error| error.to_string())?;
    removed.map_err(|error| error.to_string())
}

fn main() -> process::ExitCode {
    common::run(day)
}
