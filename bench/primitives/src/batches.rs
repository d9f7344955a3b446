//! Windows and batches of a stream's items, and of calls that each wait for their result.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::future::ready;
use std::hint::black_box;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dataloader::BatchFn;
use dataloader::non_cached::Loader;
use futures_util::{Stream, StreamExt as _, stream};
use mtaio::StreamExt as _;
use mtaio::batch::Batcher;
use tokio::sync::{mpsc, oneshot};

use crate::catalog::Catalog;
use crate::harness::{Benchmark, Side, TokioHost};
use crate::{Outcome, check, in_tasks};

/// Longer than any round: this timer never fires.
const LONG: Duration = Duration::from_mins(1);

/// A multiple of each size, so that every batch fills.
const CALLS: u64 = 20_000;

pub(crate) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    for size in [10, 1_000] {
        catalog.add(format!("`window` of {size}, sliding by 1"), move || Ok(window(host, size)));
    }
    for size in [10, 1_000] {
        catalog.add(format!("`batch` of {size}"), move || Ok(batch(host, size)));
    }
    for size in [10, 1_000] {
        catalog.add(format!("`batch_within` of {size}"), move || Ok(batch_within(host, size)));
    }
    for size in [10, 1_000] {
        catalog.add(format!("`Batcher`, {size} callers"), move || Ok(batcher(host, size)));
    }
}

fn items(count: u64) -> impl Stream<Item = u64> + Unpin {
    stream::iter((0..count).map(black_box))
}

async fn drain(batches: impl Stream<Item = Vec<u64>>, expected: u64) -> Outcome {
    let mut batches = pin!(batches);
    let mut count = 0;
    while let Some(batch) = batches.next().await {
        count += black_box(batch).len() as u64;
    }
    check("items", count, expected)
}

/// An operation is one window.
fn window(host: &TokioHost, size: usize) -> Benchmark {
    let source = move |count| items(count + size as u64 - 1);
    let ours = host.side(move |count| async move {
        drain(source(count).window(size, 1)?.without_tail(), count * size as u64).await
    });

    let theirs = host.side(move |count| {
        let mut last = VecDeque::with_capacity(size);
        let windows = source(count).filter_map(move |item| {
            if last.len() == size {
                last.pop_front();
            }
            last.push_back(item);

            let (front, back) = last.as_slices();
            ready((last.len() == size).then(|| [front, back].concat()))
        });
        drain(windows, count * size as u64)
    });
    Benchmark::new(ours).operations(CALLS).peer("a `VecDeque`", None, theirs)
}

fn batch(host: &TokioHost, size: usize) -> Benchmark {
    let ours = host.side(move |count| async move { drain(items(count).batch(size)?, count).await });
    let theirs = host.side(move |count| drain(items(count).chunks(size), count));
    Benchmark::new(ours).peer("`chunks`", None, theirs)
}

fn batch_within(host: &TokioHost, size: usize) -> Benchmark {
    let rt = host.adapter.clone();
    let ours = host.side(move |count| {
        let batches = items(count).timed(&rt).batch_within(size, LONG);
        async move { drain(batches?, count).await }
    });
    let theirs = host.side(move |count| async move {
        drain(tokio_stream::StreamExt::chunks_timeout(items(count), size, LONG), count).await
    });
    Benchmark::new(ours).peer("`chunks_timeout`", None, theirs)
}

/// There are as many callers as a batch has inputs.
fn batcher(host: &TokioHost, size: usize) -> Benchmark {
    let rt = host.adapter.clone();
    let ours = host.side(move |count| {
        let echo =
            async |inputs: Vec<u64>| Vec::from_iter(inputs.into_iter().map(Ok::<_, Infallible>));
        let batcher = Batcher::builder_in_order(&rt, echo).max_size(size).max_delay(LONG).build();
        async move {
            let batcher = batcher?;
            let inputs = Inputs::default();
            let caller = async move |calls| {
                for input in inputs.take(calls) {
                    check("as the result", batcher.call(input).await?, input)?;
                }
                Ok(())
            };
            in_tasks(count, size as u64, caller).await
        }
    });

    Benchmark::new(ours)
        .operations(CALLS)
        .peer("dataloader", None, with_dataloader(host, size))
        .peer("`mpsc` and `oneshot`", None, by_hand(host, size))
}

/// Gives each caller its own inputs, since dataloader merges equal ones.
#[derive(Clone, Default)]
struct Inputs(Arc<AtomicU64>);

impl Inputs {
    fn take(&self, count: u64) -> std::ops::Range<u64> {
        let first = self.0.fetch_add(count, Ordering::Relaxed);
        first..first + count
    }
}

struct Echo;

impl BatchFn<u64, u64> for Echo {
    async fn load(&mut self, keys: &[u64]) -> HashMap<u64, u64> {
        keys.iter().map(|key| (*key, *key)).collect()
    }
}

/// A caller yields once while its batch fills. The default of ten yields does more work.
fn with_dataloader(host: &TokioHost, size: usize) -> Side {
    host.side(move |count| {
        let loader = Loader::new(Echo).with_max_batch_size(size).with_yield_count(1);
        let inputs = Inputs::default();
        in_tasks(count, size as u64, async move |calls| {
            for input in inputs.take(calls) {
                check("as the result", loader.try_load(input).await?, input)?;
            }
            Ok(())
        })
    })
}

/// One task replies to all calls that are waiting. It has no timer, retries or counters.
fn by_hand(host: &TokioHost, size: usize) -> Side {
    host.side(move |count| async move {
        let (sender, mut receiver) = mpsc::channel::<(u64, oneshot::Sender<u64>)>(size);
        let server = tokio::spawn(async move {
            let mut batch = Vec::with_capacity(size);
            while receiver.recv_many(&mut batch, size).await > 0 {
                for (input, reply) in batch.drain(..) {
                    let _ = reply.send(input);
                }
            }
        });

        let caller = async move |calls| {
            for input in 0..calls {
                let (reply, result) = oneshot::channel();
                sender.send((input, reply)).await?;
                check("as the result", result.await?, input)?;
            }
            Ok(())
        };
        in_tasks(count, size as u64, caller).await?;
        Ok(server.await?)
    })
}
