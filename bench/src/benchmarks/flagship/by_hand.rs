//! The example's work, done with `futures` streams instead of this library. It reads the same files with the same
//! reader, and writes the same lines.
//!
//! It treats the service and the runtime as the example does: shared loads, timeouts, retries, a
//! circuit breaker, limits for rate and concurrency, and files in blocking functions. It has no dead
//! letters and no report, and panics are not contained.

use std::collections::VecDeque;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt as _, stream};
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use lru::LruCache;
use mtaio::Runtime;
use tokio::sync::{OnceCell, Semaphore};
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
const RATE: NonZeroU32 = NonZeroU32::new(200_000).unwrap();
const BURST: NonZeroU32 = NonZeroU32::new(1_000).unwrap();
const WINDOW: usize = 200;
const MAX_FAILURES: usize = 160;
const OPEN_FOR: Duration = Duration::from_millis(20);

/// The size of the example's caches.
const ANSWERS: NonZeroUsize = NonZeroUsize::new(512).unwrap();

/// Cached responses from the service. Concurrent lookups of a key wait for the same cell.
type Known<T> = Mutex<LruCache<String, Arc<OnceCell<Option<T>>>>>;

/// Up to 64 flights are looked up concurrently, with a cache in front of the service.
pub(super) async fn streams<R: Runtime>(
    rt: &R,
    flights: &Path,
    tables: Tables,
    faults: Faults,
    mut journal: Journal,
) -> Outcome<(Summary, Vec<Alert>)> {
    let rows = super::program::open(flights)?;
    let (mut airports, mut alerts) = (Airports::default(), Vec::new());
    let known_airlines = Known::new(LruCache::new(ANSWERS));
    let known_aircraft = Known::new(LruCache::new(ANSWERS));
    let service = Service {
        faults,
        breaker: Mutex::default(),
        rate: RateLimiter::direct(Quota::per_second(RATE).allow_burst(BURST)),
        permits: Semaphore::new(CALLS),
    };
    let (tables, service) = (&tables, &service);
    let (known_airlines, known_aircraft) = (&known_airlines, &known_aircraft);
    let mut summary = Summary::default();
    let flights = read_ahead(rows)
        .boxed()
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
        let write = move || journal.write(&batch).map(|()| (journal, batch));
        (journal, batch) = spawn_blocking(write).await??;
        batch.into_iter().for_each(|enriched| summary.add(enriched));
    }
    drop(batches);
    Ok((summary, alerts))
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
    breaker: Mutex<Breaker>,
    rate: DefaultDirectRateLimiter,
    permits: Semaphore,
}

impl Service {
    async fn call<R: Runtime>(&self, rt: &R) {
        for attempt in 0..ATTEMPTS {
            if self.attempt(rt).await {
                return;
            }
            sleep(FIRST_PAUSE * 2_u32.pow(attempt)).await;
        }
    }

    /// Returns whether the attempt succeeded.
    async fn attempt<R: Runtime>(&self, rt: &R) -> bool {
        if lock(&self.breaker).is_open() {
            return false;
        }
        self.rate.until_ready().await;
        let _permit = self.permits.acquire().await;

        let is_success = matches!(timeout(AN_ATTEMPT, self.faults.call(rt)).await, Ok(Ok(())));
        lock(&self.breaker).record(is_success);
        is_success
    }
}

#[derive(Default)]
struct Breaker {
    /// Whether each of the latest calls succeeded.
    window: VecDeque<bool>,
    failures: usize,
    open_until: Option<Instant>,
}

impl Breaker {
    fn is_open(&self) -> bool {
        self.open_until.is_some_and(|until| Instant::now() < until)
    }

    fn record(&mut self, is_success: bool) {
        if self.window.len() == WINDOW {
            self.failures -= usize::from(self.window.pop_front() == Some(false));
        }
        self.window.push_back(is_success);
        self.failures += usize::from(!is_success);
        if self.failures >= MAX_FAILURES {
            *self = Self { open_until: Some(Instant::now() + OPEN_FOR), ..Self::default() };
        }
    }
}

async fn known<T: Clone, F: Future<Output = Option<T>>>(
    known: &Known<T>,
    key: &str,
    ask: impl Fn() -> F,
) -> Option<T> {
    let cell = Arc::clone(lock(known).get_or_insert_ref(key, Arc::default));
    cell.get_or_init(ask).await.clone()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn watch(airports: &mut Airports, flight: &Flight) -> Option<Alert> {
    airports.departed(flight.origin.as_deref(), flight.delay()?)
}
