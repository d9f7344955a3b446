// Keeps a source that owns something that the stages need, such as a temporary folder, or uses a
// source in two runs. A run that stops can't drop a read from such a source, so don't let it share
// a connection pool with the stages.
//
// It also needs the `futures` crate.

use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use futures::Stream;
use mtaio::pipeline::{BoxPipeline, RunReport};
use mtaio::{CancellationToken, Runtime};

type Uploads = BoxPipeline<PathBuf, (), io::Error>;

/// `files` deletes its folder when it is dropped.
async fn upload(
    rt: &impl Runtime,
    uploads: &Uploads,
    files: impl Stream<Item = PathBuf> + Send,
    stop: &CancellationToken,
) -> RunReport<io::Error> {
    uploads.run(rt, files).until(stop).keep_source().await
}

async fn upload_in_two_runs(
    rt: &impl Runtime,
    uploads: &Uploads,
    files: impl Stream<Item = PathBuf> + Send,
) -> [RunReport<io::Error>; 2] {
    let mut files = pin!(files);
    let first = uploads.run(rt, &mut files).within(Duration::from_mins(1)).await;
    // After a failure or a drain timeout, resume from your last commit instead. Stages read ahead,
    // so the first run may have taken items that it never finished.
    [first, uploads.run(rt, &mut files).await]
}
