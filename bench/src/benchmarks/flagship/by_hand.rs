//! The example's work, done with `futures` streams instead of this library. It reads the same files with the same
//! reader, and writes the same lines.
//!
//! With guards, it also treats the service and the runtime as the example does: timeouts, retries, a limit of
//! concurrent calls, and files in blocking functions. It has no circuit breaker, no rate limit, no shared loads, no
//! dead letters and no report, and panics are not contained.

use std::future::Future;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use lru::LruCache;
use mtaio::Runtime;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::faults::Faults;
use super::program::{Airports, Alert, Chunk, Enriched, Flight, Flights, Journal, Summary, Tables};
use crate::harness::Outcome;

const FLIGHTS: usize = 64;
const BATCH: usize = 500;
const CHUNK: usize = 1_000;

/// The guards of the example's lookups.
const CALLS: usize = 48;
const AN_ATTEMPT: Duration = Duration::from_millis(20);
const ATTEMPTS: u32 = 4;
const FIRST_PAUSE: Duration = Duration::from_millis(1);

/// The size of the example's caches.
const ANSWERS: NonZeroUsize = NonZeroUsize::new(512).unwrap();

/// Cached responses from the service.
type Known<T> = Mutex<LruCache<String, Option<T>>>;

/// Up to 64 flights are looked up concurrently, with a cache in front of the service.
pub(super) async fn streams<R: Runtime>(
    rt: &R,
    flights: &Path,
    tables: Tables,
    faults: Faults,
    mut journal: Journal,
    has_guards: bool,
) -> Outcome<(Summary, Vec<Alert>)> {
    let rows = super::program::open(flights)?;
    let (mut airports, mut alerts) = (Airports::default(), Vec::new());
    let known_airlines = Known::new(LruCache::new(ANSWERS));
    let known_aircraft = Known::new(LruCache::new(ANSWERS));
    let service = Service { faults, permits: has_guards.then(|| Semaphore::new(CALLS)) };
    let (tables, service) = (&tables, &service);
    let (known_airlines, known_aircraft) = (&known_airlines, &known_aircraft);
    let mut summary = Summary::default();
    let chunks = if has_guards { read_ahead(rows).boxed() } else { read_here(rows).boxed() };
    let flights = chunks
        .flat_map(stream::iter)
        .filter_map(async |(_, row)| row.ok())
        .inspect(|flight: &Flight| alerts.extend(watch(&mut airports, flight)));
    let enriched = flights.enumerate().map(async |(row, flight)| {
        let airline = known(known_airlines, &flight.carrier, async || {
            service.call(rt).await;
            tables.airline(&flight.carrier)
        })
        .await;
        let aircraft = match flight.tailnum() {
            Some(tailnum) => {
                known(known_aircraft, tailnum, async || {
                    service.call(rt).await;
                    tables.aircraft(tailnum)
                })
                .await
            }
            None => None,
        };
        Enriched {
            row: row as u64 + 1,
            flight: Arc::new(flight),
            airline,
            aircraft,
            is_written: false,
        }
    });
    let mut batches = Box::pin(enriched.buffer_unordered(FLIGHTS).chunks(BATCH));
    while let Some(mut batch) = batches.next().await {
        if has_guards {
            let write = move || journal.write(&batch).map(|()| (journal, batch));
            (journal, batch) = spawn_blocking(write).await??;
        } else {
            journal.write(&batch)?;
        }
        batch.into_iter().for_each(|enriched| summary.add(enriched));
    }
    drop(batches);
    Ok((summary, alerts))
}

/// Reads each chunk when it is needed, which blocks the runtime's thread.
fn read_here(mut rows: Flights) -> impl Stream<Item = Chunk<Flight>> {
    stream::iter(std::iter::from_fn(move || rows.read_chunk(CHUNK).ok().flatten()))
}

/// Reads the next chunk in a blocking function while the last one is processed.
fn read_ahead(rows: Flights) -> impl Stream<Item = Chunk<Flight>> {
    type Read = Option<(Chunk<Flight>, Flights)>;
    fn read(mut rows: Flights) -> JoinHandle<Read> {
        spawn_blocking(move || Some((rows.read_chunk(CHUNK).ok()??, rows)))
    }
    stream::unfold(read(rows), async |reading| {
        let (chunk, rows) = reading.await.ok()??;
        Some((chunk, read(rows)))
    })
}

struct Service {
    faults: Faults,
    /// `None` without guards.
    permits: Option<Semaphore>,
}

impl Service {
    async fn call<R: Runtime>(&self, rt: &R) {
        let Some(permits) = &self.permits else {
            self.faults.call(rt).await.ok();
            return;
        };
        for attempt in 0..ATTEMPTS {
            let permit = permits.acquire().await;
            let called = timeout(AN_ATTEMPT, self.faults.call(rt)).await;
            drop(permit);
            if matches!(called, Ok(Ok(()))) {
                return;
            }
            sleep(FIRST_PAUSE * 2_u32.pow(attempt)).await;
        }
    }
}

async fn known<T: Clone, F: Future<Output = Option<T>>>(
    known: &Known<T>,
    key: &str,
    ask: impl Fn() -> F,
) -> Option<T> {
    let locked = || known.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(found) = locked().get(key) {
        return found.clone();
    }
    let found = ask().await;
    locked().put(key.to_owned(), found.clone());
    found
}

fn watch(airports: &mut Airports, flight: &Flight) -> Option<Alert> {
    airports.departed(flight.origin.as_deref(), flight.delay()?)
}
