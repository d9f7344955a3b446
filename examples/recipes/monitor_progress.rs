// Shows a stream's progress both in a bar and on the live page. In a pipeline, apply `progress` to
// the source. If a source counts its own items, report them with `Progress::new`.
//
// It also needs the `futures` and `indicatif` crates.

use futures::{StreamExt as _, stream};
use indicatif::ProgressBar;
use mtaio::StreamExt;
use mtaio::monitor::Registry;
use mtaio::observable::Observable;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let registry = Registry::new();
    let (bar, latest) = (ProgressBar::no_length(), Observable::new(None));
    let watched = latest.clone();
    registry.watch("import", move || watched.get())?; // For the page, and for Prometheus.

    let rows = stream::iter(0..2_500).progress(1_000, |progress| {
        latest.set(Some(progress));
        bar.set_length(progress.total.unwrap_or(progress.done));
        bar.set_position(progress.done);
    })?;
    rows.for_each(async |_row| { /* Your work. */ }).await;
    bar.finish();
    assert!(registry.render().contains("mtaio_progress_done{name=\"import\"} 2500\n"));
    Ok(())
}
