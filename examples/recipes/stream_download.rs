// Requests the rest of a file after an error, a stall, or a body that ends early. `retry_stream`
// counts items rather than bytes, so this program counts the bytes itself. It fails only after ten
// failures in a row, which take a few minutes.
//
// It also needs `futures` and `mtaio-sim`.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use futures::{Stream, StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use mtaio::stream::retry_stream;
use mtaio::time::{Backoff, timeout};
use mtaio::{Runtime, StreamExt};

const FILE: &[u8] = b"a map of many gigabytes";
const STALL: Duration = Duration::from_secs(10);

async fn download(rt: &impl Runtime, length: usize) -> anyhow::Result<Vec<u8>> {
    let written = AtomicUsize::new(0);
    let connect = || async {
        let offset = written.load(Relaxed);
        // If the file changes on the server, a resumed download mixes two versions. So send
        // `If-Range`. The server then sends a changed file with status 200, and the download fails
        // instead of appending that file.
        let (start, body) = timeout(rt, STALL, get_from(offset)).await??;
        ensure!(start == offset, "the response starts at byte {start}, expected {offset}");
        let chunks = body.timed(rt).timeout_each(STALL)?.map(|chunk| anyhow::Ok(chunk??));
        Ok(chunks.chain(stream::iter([Err(anyhow!("the body ended early"))])))
    };
    let backoff = Backoff::exponential(Duration::from_millis(500));
    let mut chunks =
        pin!(retry_stream(rt, backoff, |_| connect().try_flatten_stream())?.max_attempts(10)?);

    let mut file = Vec::new();
    while written.load(Relaxed) < length {
        let chunk = chunks.try_next().await?.context("the download ended early")?;
        file.extend_from_slice(&chunk); // Your disk.
        written.fetch_add(chunk.len(), Relaxed);
    }
    ensure!(written.load(Relaxed) == length, "the server sent too many bytes");
    Ok(file)
}

/// Your request, with `Range: bytes={offset}-`. Returns the start of the `Content-Range`,
/// or 0 for a 200, and the body.
async fn get_from(offset: usize) -> io::Result<(usize, impl Stream<Item = io::Result<Vec<u8>>>)> {
    let chunks = FILE[offset..].chunks(3).map(|chunk| Ok(chunk.to_vec()));
    // This one stalls after six bytes.
    Ok((offset, stream::iter(chunks).take(2).chain(stream::pending())))
}

fn main() -> anyhow::Result<()> {
    // In the simulator, so that the stalls take no time.
    assert_eq!(mtaio_sim::Sim::run(0, async |rt| download(&rt, FILE.len()).await)?, FILE);
    Ok(())
}
