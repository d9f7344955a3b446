//! A debouncer doesn't say when a key that keeps changing is saved. The message names the missing argument.

use std::time::Duration;

use mtaio::batch::Debouncer;
use mtaio::Runtime;

async fn save((_document, _text): (u64, String)) -> anyhow::Result<()> {
    Ok(())
}

fn autosave<R: Runtime>(rt: R) {
    let quiet = Duration::from_secs(2);
    let _ = Debouncer::builder(&rt, quiet).build(save);
}

fn main() {}
