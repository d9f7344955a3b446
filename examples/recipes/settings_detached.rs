// Reloads a policy's settings in a detached task, so the checks continue after `prices` has
// returned. In a simulation, keep the task and drop it at the end instead, because the checks must
// stop before the simulation ends.
//
// It also needs mtaio's `serde` feature and the `serde_json` crate.

use std::{env, fs, io, path::PathBuf, process, sync::Arc, time::Duration};

use mtaio::error::FlattenErr;
use mtaio::policy::{Policy, UnlessPermanent};
use mtaio::settings::SettingsFile;
use mtaio_tokio::Tokio;

fn prices(rt: &Tokio, path: PathBuf) -> anyhow::Result<Policy<anyhow::Error>> {
    let file = SettingsFile::open(path, |text| serde_json::from_str(text))?; // Or TOML, YAML, ..
    let prices =
        Policy::builder(rt).settings(file.current().policy("prices")?, UnlessPermanent)?.build()?;

    let period = Duration::from_secs(5);
    file.reload_every(rt, period, &[("prices", Arc::new(prices.clone()))], |error| {
        eprintln!("{error}");
    })?
    .detach();
    Ok(prices)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let policy = prices(&Tokio::current()?, settings_file()?)?;
    println!("{} EUR", policy.run(|_attempt| fetch_price()).await.flatten_err()?);
    Ok(())
}

/// Stands in for the file that you deploy.
fn settings_file() -> io::Result<PathBuf> {
    let path = env::temp_dir().join(format!("service-{}.json", process::id()));
    fs::write(
        &path,
        r#"{ "policies": { "prices": { "timeout": "800ms", "retry": { "max_attempts": 4 } } } }"#,
    )?;
    Ok(path)
}

/// Your request. Return a permanent error, such as a 404, as a `GiveUp`.
async fn fetch_price() -> anyhow::Result<u32> {
    Ok(4)
}
