//! `BatchWriter`. `model/` predicts every call, and `any_schedule.rs` checks the invariants under
//! concurrency. The other files check the defaults, and what those two can't reach.

mod any_schedule;
mod bad_items;
mod flushes;
mod invalid;
mod losses;
mod memory;
mod model;
mod panics;
mod puts;
mod retries;
mod shutdown;
mod writes;

use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::batch::{BatchWriter, BatchWriterBuilder};
use mtaio::{GiveUp, RetryAfter, Runtime, RuntimeExt, with_causes};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

type BoxError = Box<dyn Error + Send + Sync>;

/// A list that clones share.
#[derive(Clone)]
struct Log<T>(Arc<Mutex<Vec<T>>>);

impl<T: Clone> Log<T> {
    fn new() -> Self {
        Self(Arc::default())
    }

    /// Adds an entry, and returns its index.
    fn push(&self, entry: T) -> usize {
        let mut entries = self.0.lock().unwrap();
        entries.push(entry);
        entries.len() - 1
    }

    fn all(&self) -> Vec<T> {
        self.0.lock().unwrap().clone()
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Reply {
    Stored,
    Down,
    Invalid,
    GiveUp,
    Panic,
    RetryAfter(Duration),
}

#[derive(Debug, thiserror::Error)]
#[error("an item is invalid")]
struct Invalid;

impl Reply {
    fn into_result(self) -> Result<(), BoxError> {
        match self {
            Self::Stored => Ok(()),
            Self::Down => Err("down".into()),
            Self::Invalid => Err(Invalid.into()),
            Self::GiveUp => Err(GiveUp::new("never").into()),
            Self::Panic => panic!("on purpose"),
            Self::RetryAfter(delay) => Err(RetryAfter::new(delay, "throttled").into()),
        }
    }
}

/// Records what a writer does. Times are relative to its creation.
struct Sink {
    calls: Log<(Duration, Vec<u32>)>,
    /// The items of the calls that have succeeded.
    stored: Log<u32>,
    /// The items that the hook got, with the error's message.
    discards: Log<(Vec<u32>, String)>,
}

impl Sink {
    /// Builds a writer. `script` returns the latency and the reply of the call with a given index.
    fn attach(
        rt: &impl Runtime,
        builder: BatchWriterBuilder<u32>,
        script: impl Fn(usize) -> (Duration, Reply) + Clone + Send + 'static,
    ) -> (BatchWriter<u32>, Self) {
        Self::serve(rt, builder, move |call, _| script(call))
    }

    /// Builds a writer whose calls take no time, and get `reply` if they have a bad item.
    fn picky(
        rt: &impl Runtime,
        builder: BatchWriterBuilder<u32>,
        reply: Reply,
        is_bad: impl Fn(&u32) -> bool + Clone + Send + 'static,
    ) -> (BatchWriter<u32>, Self) {
        Self::serve(rt, builder, move |_, items| {
            (Duration::ZERO, if items.iter().any(&is_bad) { reply } else { Reply::Stored })
        })
    }

    /// Like [`attach`](Self::attach), but `script` also gets the call's items.
    fn serve(
        rt: &impl Runtime,
        builder: BatchWriterBuilder<u32>,
        script: impl Fn(usize, &[u32]) -> (Duration, Reply) + Clone + Send + 'static,
    ) -> (BatchWriter<u32>, Self) {
        let sink = Self { calls: Log::new(), stored: Log::new(), discards: Log::new() };
        let calls = sink.calls.clone();
        let stored = sink.stored.clone();
        let discards = sink.discards.clone();
        let rt = mtaio::DynRuntime::new(rt);
        let begun = rt.now();

        let write = move |items: Vec<u32>| {
            let (latency, reply) = script(calls.push((rt.now() - begun, items.clone())), &items);
            let rt = rt.clone();
            let stored = stored.clone();
            async move {
                rt.sleep(latency).await;
                reply.into_result()?;
                stored.0.lock().unwrap().extend(items);
                Ok(())
            }
        };
        let builder = builder.on_discard(move |items, error| {
            discards.push((items, with_causes(error)));
        });
        (builder.build(write, |error: &BoxError| error.is::<Invalid>()).unwrap(), sink)
    }

    fn times(&self) -> Vec<Duration> {
        self.calls.all().into_iter().map(|(at, _)| at).collect()
    }

    fn batches(&self) -> Vec<Vec<u32>> {
        self.calls.all().into_iter().map(|(_, items)| items).collect()
    }
}

fn fill(writer: &BatchWriter<u32>, items: impl IntoIterator<Item = u32>) {
    for item in items {
        writer.try_put(item).unwrap();
    }
}
