// An import that can resume from its last commit, because no item passes a failed item. To commit
// in bulk, use `batch` with one transaction and the default `concurrency` of 1.
//
// It also needs the `futures` crate.

use futures::stream;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio_tokio::Tokio;

async fn look_up(line: u64) -> anyhow::Result<u64> {
    anyhow::ensure!(line != 3, "line {line} has an unknown customer");
    Ok(line)
}

async fn commit(line: u64) -> anyhow::Result<u64> {
    Ok(line) // Store the row and its line number in one transaction.
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let import = pipeline::<anyhow::Error>()
        .map_async(Parallel::ordered(8), look_up)
        // Commit in a sequential stage, and put no unordered or keyed stage before it.
        .then(commit)
        .build()?;

    let (committed, report) = import.run(&rt, stream::iter(1..=6)).collect().await;
    assert_eq!(committed, [1, 2]);
    assert!(report.into_result().is_err());
    Ok(())
}
