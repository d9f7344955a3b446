// Flushes tokio's channel when a batch has 500 rows, or one second after its first row arrived. It
// needs futures and tokio-stream. If you can replace the channel, use a `BatchWriter`, whose
// shutdown ends a backoff and reports lost items.
//
// Senders wait while the channel is full. If an insert fails seven times, the writer returns the
// error, the unwritten rows are lost, and `send` fails from then on.
//
// The writer exits when all senders have been dropped. Don't run it under a `Supervisor`, because a
// supervisor counts an early exit as a failure. Drop the senders once the supervisor has stopped,
// and then await the writer under a timeout.
//
// A shutdown just after an outage can lose every buffered row. Nothing ends this writer's backoff
// early, so your timeout can expire before the next insert. Without `take(6)`, the backoff grows to
// a minute, and one invalid row blocks every sender forever.

use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use mtaio::StreamExt;
use mtaio::time::Backoff;
use mtaio_tokio::StrictTokio;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

const SECOND: Duration = Duration::from_secs(1);

/// Returns once every sender is gone and the last rows are written.
async fn write_rows(rows: Receiver<u64>, table: &mut Vec<u64>) -> anyhow::Result<()> {
    let mut batches =
        pin!(ReceiverStream::new(rows).timed(&StrictTokio).batch_within(500, SECOND)?);
    while let Some(batch) = batches.next().await {
        let mut delays = Backoff::exponential(SECOND).clamped_delays(&StrictTokio).take(6);
        while let Err(error) = async { timeout(30 * SECOND, insert(table, &batch)).await? }.await {
            eprintln!("an insert failed: {error:#}");
            sleep(delays.next().ok_or(error)?).await;
        }
    }
    Ok(())
}

async fn insert(table: &mut Vec<u64>, rows: &[u64]) -> anyhow::Result<()> {
    table.extend(rows); // Your idempotent insert, which can borrow its connection mutably.
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let (sender, rows) = channel(1_000);
    let writer = tokio::spawn(async { write_rows(rows, &mut Vec::new()).await });
    for row in 0..2_200 {
        let Ok(()) = sender.send(row).await else { break }; // Only if the writer has failed.
    }
    drop(sender);
    writer.await? // Returns the writer's error.
}
