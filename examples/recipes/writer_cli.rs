// Sends a tool's usage statistics, which must neither delay its exit nor change its exit code. If
// the request fails immediately, as it does without a network, the tool exits immediately. If the
// request hangs, the tool exits after 1 s.
//
// Don't copy this if the items are the tool's output, as in an import. Keep the retries then, use
// `put`, and give the shutdown enough time for a full writer.

use std::time::Duration;

use mtaio::batch::BatchWriter;
use mtaio_tokio::Tokio;

async fn upload(_events: Vec<String>) -> anyhow::Result<()> {
    Ok(()) // Your request.
}

/// Your command. It may block, since the writer runs on the runtime's other threads.
fn compile(statistics: &BatchWriter<String>) -> anyhow::Result<()> {
    let _ = statistics.try_put("compiled 3 files".to_owned());
    Ok(())
}

async fn run(rt: Tokio) -> anyhow::Result<()> {
    // Without retries, every batch that fails is discarded, so `is_invalid` has no effect.
    let statistics =
        BatchWriter::builder(&rt, 100).max_retry_time(Duration::ZERO).build(upload, |_| false)?;

    let compiled = compile(&statistics);
    if let Err(error) = statistics.shutdown(Duration::from_secs(1)).await {
        eprintln!("note: usage statistics were not sent: {}", mtaio::with_causes(&error));
    }
    compiled
}

// tokio's own `main` macro waits for blocking calls, so a DNS lookup that hangs would delay the
// exit.
fn main() -> anyhow::Result<()> {
    mtaio_tokio::block_on(run)?
}
