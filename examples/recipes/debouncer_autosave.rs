// Autosaves documents, with a maximum delay, a concurrency limit and error reports. Before it
// exits, it retries failed saves for up to 8 s.

use std::time::Duration;

use mtaio::batch::Debouncer;
use mtaio::time::timeout;
use mtaio_tokio::Tokio;

/// Your `UPDATE documents SET text = $2 WHERE id = $1`.
async fn save(id: u64, text: String) -> anyhow::Result<()> {
    println!("document {id}: {text}"); // Once, with "Hello".
    Ok(())
}

fn start_autosave(rt: Tokio) -> anyhow::Result<Debouncer<u64, String>> {
    let quiet = Duration::from_secs(2);
    let max_delay = Duration::from_secs(10); // For people who never pause.
    let autosave = Debouncer::builder(&rt, quiet, max_delay)
        .concurrency(8) // Limits slow calls, but not the rate of quick failures.
        .on_error(|id, error| {
            eprintln!("document {id} was not saved: {}", mtaio::with_causes(error));
        })
        .build(async move |(id, text)| {
            // Without a timeout, a call that hangs blocks its key forever. But a timeout doesn't
            // stop `tokio::fs` or a blocking function, so an old write could overwrite a newer
            // write. For those functions, omit the timeout, or store a version with the value.
            timeout(&rt, Duration::from_secs(3), save(id, text)).await?
        })?;
    Ok(autosave)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let autosave = start_autosave(Tokio::current()?)?;
    for text in ["H", "Hel", "Hello"] {
        autosave.put(7, text.to_owned())?;
    }

    let unsaved = autosave.shutdown(Duration::from_secs(8)).await;
    anyhow::ensure!(unsaved.is_empty(), "{} documents were not saved", unsaved.len());
    Ok(())
}
