// Ships logs through a `tracing` layer. `try_put` never waits and never logs, so it is safe inside
// a subscriber.
//
// The lines are plain text. For JSON, which `writer_http.rs` declares, enable the `json` feature of
// `tracing-subscriber`, and add `.json()` to the `shipped` layer.
//
// It also needs `tracing` and `tracing-subscriber`.

use std::io::{self, Write};
use std::time::Duration;

use mtaio::batch::BatchWriter;
use mtaio_tokio::Tokio;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt;
use tracing_subscriber::prelude::*;

/// The layer makes one `write` for each event, and ends it with a newline.
struct Lines(BatchWriter<String>);

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // A full writer drops the line, and later logs how many lines it has rejected.
        let _ = self.0.try_put(String::from_utf8_lossy(line).into_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn init_logging(lines: BatchWriter<String>) {
    // Leave out the HTTP client's events, or each upload would cause more lines to upload.
    let client = ["h2", "hyper", "reqwest", "rustls"].map(|target| (target, LevelFilter::OFF));
    // If your upload function logs, or uses another client, filter out those targets too.
    let filter = Targets::new().with_default(LevelFilter::INFO).with_targets(client);
    let shipped = fmt::layer().with_ansi(false).with_writer(move || Lines(lines.clone()));
    let local = fmt::layer().with_writer(io::stderr); // Shows why the uploads fail.
    tracing_subscriber::registry()
        .with(shipped.with_filter(filter))
        .with(local.with_filter(LevelFilter::WARN))
        .init();
}

/// Your writer, such as `http_writer` from `writer_http.rs`.
fn log_writer(rt: &Tokio) -> anyhow::Result<BatchWriter<String>> {
    let print = async |lines: Vec<String>| io::stdout().write_all(lines.concat().as_bytes());
    let builder = BatchWriter::builder(rt, 500).name("logs").max_weight(1_000_000, String::len);
    Ok(builder.build(print, |_| false)?)
}

async fn serve() -> anyhow::Result<()> {
    tracing::info!(order = 7, "paid"); // Your service, which returns after a shutdown signal.
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // With `Tokio::current()`, threads outside tokio can log too.
    let lines = log_writer(&Tokio::current()?)?;
    init_logging(lines.clone());

    // In a task, so that even a panic doesn't skip the shutdown.
    let served = tokio::spawn(serve()).await.unwrap_or_else(|panic| Err(panic.into()));
    if let Err(error) = &served {
        tracing::error!("the service failed: {error:#}");
    }
    // Shut this writer down last. It rejects the lines that are logged afterwards.
    if let Err(error) = lines.shutdown(Duration::from_secs(5)).await {
        eprintln!("some logs were not shipped: {}", mtaio::with_causes(&error));
    }
    served
}
