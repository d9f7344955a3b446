// Creates a new stream after an error, and resumes where the previous stream failed.
//
// Each item resets the backoff and the count of failed attempts, but a successful connection
// doesn't. So if a feed can be quiet, start each connection with an item of your own, such as
// `Connected`, and set `healthy_after`. The offset would count those items too, and skip data, so
// then track the position yourself.
//
// It also needs the `futures` crate.

use std::io;
use std::time::Duration;

use futures::{Stream, StreamExt as _, TryStreamExt, stream};
use mtaio::stream::retry_stream;
use mtaio::time::Backoff;
use mtaio_tokio::Tokio;

/// Your feed. This one disconnects after two rows.
fn rows_from(offset: u64) -> impl Stream<Item = io::Result<u64>> {
    let reset = (offset == 0).then(|| Err(io::ErrorKind::ConnectionReset.into()));
    stream::iter([offset, offset + 1]).map(Ok).chain(stream::iter(reset))
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let backoff = Backoff::exponential(Duration::from_millis(10));
    let rows = retry_stream(&Tokio::current()?, backoff, rows_from)?.max_attempts(5)?;
    assert_eq!(rows.try_collect::<Vec<_>>().await?, [0, 1, 2, 3]);
    Ok(())
}
