//! Writes that each wait until their batch is stored.

use std::convert::Infallible;
use std::hint::black_box;
use std::time::Duration;

use mtaio::batch::BatchWriter;
use tokio::sync::{mpsc, oneshot};

use crate::catalog::Catalog;
use crate::harness::{Benchmark, Side, TokioHost};
use crate::{Outcome, in_tasks};

/// Longer than any round: this timer never fires.
const LONG: Duration = Duration::from_mins(1);

/// A multiple of each size, so that every batch fills.
const CALLS: u64 = 20_000;

type Sender = mpsc::Sender<(u64, oneshot::Sender<()>)>;

pub(crate) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    for size in [10, 1_000] {
        catalog.add(format!("`BatchWriter::write`, {size} callers"), move || Ok(write(host, size)));
    }
}

/// There are as many callers as a batch has items.
fn write(host: &TokioHost, size: usize) -> Benchmark {
    let rt = host.adapter.clone();
    let ours = host.side(move |count| {
        let rt = rt.clone();
        async move {
            let sink = async |batch: Vec<u64>| {
                black_box(batch);
                Ok::<_, Infallible>(())
            };
            let writer = BatchWriter::builder(&rt, size).build(sink, |_| false)?;

            let shared = writer.clone();
            let caller = async move |calls| {
                for item in 0..calls {
                    shared.write(item, LONG).await?;
                }
                Ok(())
            };
            in_tasks(count, size as u64, caller).await?;
            writer.shutdown(LONG).await?;
            Ok(())
        }
    });

    Benchmark::new(ours)
        .operations(CALLS)
        .peer("`mpsc` and `oneshot` in a `timeout`", None, by_hand(host, size, Some(LONG)))
        .peer("plain `mpsc` and `oneshot`", None, by_hand(host, size, None))
}

/// One task replies to all calls that are waiting. It has no retries or counters.
fn by_hand(host: &TokioHost, size: usize, limit: Option<Duration>) -> Side {
    host.side(move |count| async move {
        let (sender, mut receiver): (Sender, _) = mpsc::channel(size);
        let server = tokio::spawn(async move {
            let mut batch = Vec::with_capacity(size);
            while receiver.recv_many(&mut batch, size).await > 0 {
                for (item, reply) in batch.drain(..) {
                    black_box(item);
                    let _ = reply.send(());
                }
            }
        });

        let caller = async move |calls| {
            for item in 0..calls {
                match limit {
                    Some(limit) => tokio::time::timeout(limit, send(&sender, item)).await??,
                    None => send(&sender, item).await?,
                }
            }
            Ok(())
        };
        in_tasks(count, size as u64, caller).await?;
        Ok(server.await?)
    })
}

async fn send(sender: &Sender, item: u64) -> Outcome {
    let (reply, result) = oneshot::channel();
    sender.send((item, reply)).await?;
    Ok(result.await?)
}
