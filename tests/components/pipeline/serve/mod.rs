//! Work sources that pipelines serve: every item is settled as its source requires, and none is lost.

mod batch_leases;
mod bulk;
mod fan_out;
mod finite;
mod ingestion;

use std::assert_matches;
use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mtaio::pipeline::{
    Batch, Emit, Letter, Outcome, Parallel, RunEnd, ServeError, ServeReport, Source, Transform,
    pipeline,
};
use mtaio::{CancellationToken, DynRuntime, Instant, Retryable, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{
    Census, WORKER, done_or_dropped, in_virtual_time, ms, on_every_runtime, survives,
};

/// A queue in memory, with leases that a test can take away.
#[derive(Clone)]
struct Queue {
    rt: DynRuntime,
    state: Arc<Mutex<State>>,
    /// Counts the calls of `take`.
    taking: Census,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<u64>,
    /// Items whose lease was taken away, and when others may have them.
    delayed: Vec<(Instant, u64)>,
    leased: BTreeMap<u64, CancellationToken>,
    most_leased: usize,
    /// The number of times that each item was retried after a failure.
    repeated: BTreeMap<u64, u64>,
    given_back: u64,
    finished: Vec<u64>,
    dead: BTreeMap<u64, String>,
    /// Errors of the next calls.
    errors: VecDeque<Broken>,
}

#[derive(Clone, Debug)]
struct Broken {
    for_good: bool,
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "broken, for good: {}", self.for_good)
    }
}

impl Error for Broken {}

impl Retryable for Broken {
    fn is_retryable(&self) -> bool {
        !self.for_good
    }
}

/// An item in progress, which returns to the queue if this is dropped without an outcome.
struct Receipt {
    n: u64,
    lost: CancellationToken,
    is_settled: AtomicBool,
    queue: Queue,
}

impl Drop for Receipt {
    fn drop(&mut self) {
        if !self.is_settled.load(Ordering::SeqCst) && !self.lost.is_cancelled() {
            let mut state = self.queue.state();
            state.leased.remove(&self.n).expect("the item should be leased");
            state.waiting.push_back(self.n);
        }
    }
}

impl Queue {
    fn new<R: Runtime>(rt: &R, items: impl IntoIterator<Item = u64>) -> Self {
        let state = State { waiting: items.into_iter().collect(), ..State::default() };
        let (rt, state) = (DynRuntime::new(rt), Arc::new(Mutex::new(state)));
        Self { rt, state, taking: Census::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the lease of an item away. A little later, another consumer may have it.
    fn lose(&self, n: u64) {
        let mut state = self.state();
        let lease = state.leased.remove(&n).expect("the item should be leased");
        state.delayed.push((self.rt.now() + ms(20), n));
        drop(state);
        lease.cancel();
    }

    fn finished(&self) -> Vec<u64> {
        let mut finished = self.state().finished.clone();
        finished.sort_unstable();
        finished
    }
}

impl Source for Queue {
    type Item = u64;
    type Receipt = Receipt;
    type Error = Broken;

    async fn take(&self) -> Result<Option<(u64, Receipt)>, Broken> {
        let _taking = self.taking.enter();
        loop {
            self.rt.yield_now().await;
            {
                let mut state = self.state();
                if let Some(error) = state.errors.pop_front() {
                    return Err(error);
                }
                let now = self.rt.now();
                let (due, later): (Vec<_>, Vec<_>) =
                    state.delayed.drain(..).partition(|(due, _)| *due <= now);
                state.waiting.extend(due.into_iter().map(|(_, n)| n));
                state.delayed = later;
                if let Some(n) = state.waiting.pop_front() {
                    let lost = CancellationToken::new();
                    assert!(
                        state.leased.insert(n, lost.clone()).is_none(),
                        "the item was leased twice"
                    );
                    state.most_leased = state.most_leased.max(state.leased.len());
                    let (queue, is_settled) = (self.clone(), AtomicBool::new(false));
                    return Ok(Some((n, Receipt { n, lost, is_settled, queue })));
                }
                if state.leased.is_empty() && state.delayed.is_empty() {
                    return Ok(None);
                }
            }
            self.rt.sleep(ms(1)).await;
        }
    }

    async fn settle(&self, receipt: &Receipt, outcome: &Outcome) -> Result<(), Broken> {
        self.rt.yield_now().await;
        let mut state = self.state();
        if let Some(error) = state.errors.pop_front() {
            return Err(error);
        }
        let n = receipt.n;
        assert!(!receipt.lost.is_cancelled(), "an item was settled after its lease was lost");
        assert!(!receipt.is_settled.swap(true, Ordering::SeqCst), "the item was settled twice");
        state.leased.remove(&n).expect("the item should be leased");
        match outcome {
            Outcome::Finish => state.finished.push(n),
            Outcome::GiveUp(failure) => {
                state.dead.insert(n, failure.to_string());
            }
            Outcome::Retry(_) => {
                *state.repeated.entry(n).or_default() += 1;
                state.waiting.push_back(n);
            }
            Outcome::GiveBack => {
                state.given_back += 1;
                state.waiting.push_back(n);
            }
            other => panic!("unknown: {other:?}"),
        }
        Ok(())
    }

    async fn lost(&self, receipt: &Receipt) {
        receipt.lost.cancelled().await;
    }
}

#[track_caller]
fn assert_conserved<E: fmt::Debug>(report: &ServeReport<E>) {
    let ends = report.finished + report.given_up + report.retried + report.given_back + report.lost;
    assert_eq!(ends, report.taken, "{report:?}");
}

on_every_runtime!(
    seeds = 20;
    each_item_ends_as_its_source_needs_it,
    work_without_a_lease_is_dropped,
    all_items_of_a_failed_batch_are_retried,
    an_error_in_an_output_is_never_acknowledged,
    an_item_is_finished_after_its_last_output,
    errors_of_the_source_end_the_run_only_if_they_are_permanent,
    a_panicking_key_function_retries_the_item,
);

in_virtual_time!(
    seeds = 20;
    a_stop_requeues_items_in_flight,
    a_stop_ends_the_wait_for_items_immediately,
    items_are_taken_when_there_is_room,
);

async fn each_item_ends_as_its_source_needs_it<R: Runtime>(rt: R) {
    let queue = Queue::new(&rt, 0..10);
    let failed = Arc::new(Mutex::new(Vec::new()));
    let letters = Arc::new(Mutex::new(Vec::new()));
    let (seen, sent) = (Arc::clone(&failed), Arc::clone(&letters));
    let work = pipeline::<String>()
        .filter(|n: &u64| *n != 1)
        .then(async |n: u64| if n == 2 { Err("two") } else { Ok(n) })
        .skip(|_| true)
        .then(async |n: u64| if n == 3 { Err("three") } else { Ok(n) })
        .try_dead_letter(
            async move |letter: Letter<u64, &'static str>| {
                sent.lock()
                    .expect("the lock should not be poisoned")
                    .push((letter.item, letter.error));
                Ok::<_, String>(())
            },
            |_| true,
        )
        .map_async(Parallel::unordered(3), async move |n: u64| {
            let mut failed = seen.lock().expect("the lock should not be poisoned");
            if n >= 7 && failed.iter().filter(|seen| **seen == n).count() < 2 {
                failed.push(n);
                drop(failed);
                assert!(n != 8, "on purpose");
                return Err(format!("{n} fails"));
            }
            Ok(())
        })
        .build()
        .expect("valid settings");
    let report = work.serve(&rt, &queue).await;
    assert_conserved(&report);
    assert_eq!(report.end, RunEnd::Finished);
    assert_eq!((report.taken, report.finished, report.given_up), (16, 8, 2));
    assert_eq!((report.retried, report.given_back, report.lost), (6, 0, 0));
    assert_eq!(queue.finished(), [0, 1, 4, 5, 6, 7, 8, 9]);
    let state = queue.state();
    assert_eq!(state.repeated, BTreeMap::from([(7, 2), (8, 2), (9, 2)]));
    assert!(state.dead[&2].ends_with("`: two"), "{}", state.dead[&2]);
    assert!(state.dead[&3].contains("dead letter"), "{}", state.dead[&3]);
    assert_eq!(*letters.lock().expect("the lock should not be poisoned"), [(3, Some("three"))]);
}

async fn a_stop_requeues_items_in_flight<R: Runtime>(rt: R) {
    let queue = Queue::new(&rt, 0..10);
    let stop = CancellationToken::new();
    let (clock, stopping) = (rt.clone(), stop.clone());
    let work = pipeline::<String>()
        .map_async(Parallel::unordered(4), async move |n: u64| {
            if n == 3 {
                stopping.cancel();
            }
            clock.sleep(if n == 2 { Duration::from_hours(1) } else { ms(200) }).await;
            Ok::<_, String>(())
        })
        .build()
        .expect("valid settings");
    let report = work.serve(&rt, &queue).until(&stop).drain_within(ms(500)).await;
    assert_conserved(&report);
    assert_eq!(report.end, RunEnd::Cancelled);
    assert_eq!((report.taken, report.finished, report.given_back), (4, 3, 1), "{report:?}");
    let state = queue.state();
    assert_eq!((state.given_back, state.waiting.len(), state.leased.len()), (1, 7, 0));
}

async fn a_stop_ends_the_wait_for_items_immediately<R: Runtime>(rt: R) {
    let queue = Queue::new(&rt, [1]);
    let (stop, stopped) = (CancellationToken::new(), queue.taking.clone());
    let (clock, stopping) = (rt.clone(), stop.clone());
    let work = pipeline::<String>()
        .map_async(Parallel::unordered(2), async move |_: u64| {
            clock.sleep(ms(10)).await;
            assert_eq!(stopped.now(), 1, "the run should be waiting for another item");
            stopping.cancel();
            clock.sleep(ms(50)).await;
            assert_eq!(stopped.now(), 0, "the run should have stopped waiting");
            Ok::<_, String>(())
        })
        .build()
        .expect("valid settings");
    let report = work.serve(&rt, &queue).until(&stop).await;
    assert_eq!((report.finished, queue.taking.most()), (1, 1), "{report:?}");
}

async fn work_without_a_lease_is_dropped<R: Runtime>(rt: R) {
    let queue = Queue::new(&rt, [1, 2]);
    let first = Arc::new(AtomicBool::new(true));
    let (clock, taken) = (rt.clone(), queue.clone());
    let work = pipeline::<String>()
        .map_async(Parallel::unordered(2), async move |n: u64| {
            if n == 1 && first.swap(false, Ordering::SeqCst) {
                taken.lose(1);
                clock.sleep(Duration::from_hours(1)).await;
            }
            Ok::<_, String>(())
        })
        .build()
        .expect("valid settings");
    let report = work.serve(&rt, &queue).await;
    assert_conserved(&report);
    assert_eq!((report.taken, report.finished, report.lost), (3, 2, 1));
    assert_eq!(queue.finished(), [1, 2]);
}

async fn items_are_taken_when_there_is_room<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let slow = async move |_: u64| {
        clock.sleep(ms(3)).await;
        Ok::<_, String>(())
    };
    let clock = rt.clone();
    let slow_batch = async move |_: Vec<u64>| {
        clock.sleep(ms(3)).await;
        Ok::<_, String>(())
    };
    let queue = Queue::new(&rt, 0..12);
    let one = pipeline::<String>().then(slow.clone()).build().expect("valid settings");
    assert_eq!(one.serve(&rt, &queue).await.finished, 12);
    // One more has ended, and is not settled yet.
    assert!(queue.state().most_leased <= 2, "{}", queue.state().most_leased);

    let queue = Queue::new(&rt, 0..12);
    let four = pipeline::<String>().map_async(Parallel::unordered(4), slow);
    assert_eq!(four.build().expect("valid settings").serve(&rt, &queue).await.finished, 12);
    assert!(queue.state().most_leased <= 8, "{}", queue.state().most_leased);

    let queue = Queue::new(&rt, 0..12);
    let batch = pipeline::<String>().batch(Batch::size(3).within(ms(5)), slow_batch);
    assert_eq!(batch.build().expect("valid settings").serve(&rt, &queue).await.finished, 12);
    // The running batch, the open one, and the item that waits for room.
    assert!(queue.state().most_leased <= 7, "{}", queue.state().most_leased);
}

async fn an_error_in_an_output_is_never_acknowledged<R: Runtime>(rt: R) {
    let queue = Queue::new(&rt, 0..4);
    let start = || pipeline::<String>().map(|_: u64| Err::<(), _>("disk full"));

    let refused = start().build().expect("valid settings").serve(&rt, &queue).await;
    assert_eq!((refused.end, refused.taken), (RunEnd::Failed, 0));
    let error = refused.into_result().expect_err("the errors would be dropped");
    assert!(error.to_string().contains("`.map(drop)`"), "{error}");

    let ignoring = start().map(drop).build().expect("valid settings");
    assert_eq!(ignoring.serve(&rt, &queue).await.finished, 4);
}

async fn all_items_of_a_failed_batch_are_retried<R: Runtime>(rt: R) {
    let queue = Queue::new(&rt, 0..4);
    let first = Arc::new(AtomicBool::new(true));
    let add = async move |batch: Vec<u64>| {
        if first.swap(false, Ordering::SeqCst) { Err("busy") } else { Ok(batch.len()) }
    };
    let endless =
        pipeline::<String>().batch(Batch::size(9), add.clone()).build().expect("valid settings");
    let refused = endless.serve(&rt, &queue).await;
    assert_eq!((refused.end, refused.taken), (RunEnd::Failed, 0));
    let error = refused.into_result().expect_err("the setting should be rejected");
    assert_matches!(error, ServeError::Refused(_));
    // The stages' `String` is not an `Error`.
    let error: Box<dyn Error + Send + Sync> = error.into_std().into();
    let text = mtaio::with_causes(&*error).to_string();
    assert!(text.contains("without a time limit"), "{text}");

    let batches = pipeline::<String>().batch(Batch::size(4).within(ms(3)), add);
    let report = batches.build().expect("valid settings").serve(&rt, &queue).await;
    assert_conserved(&report);
    assert_eq!(report.retried, queue.state().repeated.len() as u64);
    assert!(report.retried > 0);
    assert_eq!(queue.finished(), [0, 1, 2, 3]);
}

/// Emits each number as many times as its value, and holds back the zeros.
#[derive(Clone)]
struct Repeat;

impl Transform<u64> for Repeat {
    type Out = (u64, u64);
    type Err = String;

    async fn push(&mut self, n: u64, out: &mut Emit<(u64, u64)>) -> Result<(), String> {
        out.extend((0..n).map(|part| (n, part)));
        Ok(())
    }

    async fn finish(&mut self, _: &mut Emit<(u64, u64)>) -> Result<(), String> {
        Ok(())
    }
}

async fn an_item_is_finished_after_its_last_output<R: Runtime>(rt: R) {
    let queue = Queue::new(&rt, [3, 2, 1]);
    let (seen, first) = (queue.clone(), Arc::new(AtomicBool::new(true)));
    let work = pipeline::<String>()
        .transform(Repeat)
        .then(async move |(n, part): (u64, u64)| {
            assert!(
                !seen.state().finished.contains(&n),
                "the item was finished before its last output"
            );
            // The last output of the first item.
            let fails = (n, part) == (3, 2) && first.swap(false, Ordering::SeqCst);
            if fails { Err("no") } else { Ok(()) }
        })
        .build()
        .expect("valid settings");
    let report = work.serve(&rt, &queue).await;
    assert_conserved(&report);
    assert_eq!((report.taken, report.finished, report.retried), (4, 3, 1));
    assert_eq!(queue.state().repeated, BTreeMap::from([(3, 1)]));
}

async fn errors_of_the_source_end_the_run_only_if_they_are_permanent<R: Runtime>(rt: R) {
    let queue = Queue::new(&rt, 0..3);
    let same = pipeline::<String>().map(|n: u64| n).build().expect("valid settings");
    queue.state().errors = [false, false].map(|for_good| Broken { for_good }).into();
    assert_eq!(same.serve(&rt, &queue).await.finished, 3);

    let queue = Queue::new(&rt, 0..3);
    queue.state().errors = [Broken { for_good: true }].into();
    let report = same.serve(&rt, &queue).await;
    assert_eq!((report.end, report.taken), (RunEnd::Failed, 0));
    let error = report.into_result().expect_err("the call should fail");
    assert_eq!(error.to_string(), "the source failed: broken, for good: true");
}

async fn a_panicking_key_function_retries_the_item<R: Runtime>(rt: R) {
    let queue = Queue::new(&rt, 0..3);
    let first = AtomicBool::new(true);
    let key = move |n: &u64| {
        assert!(*n != 1 || !first.swap(false, Ordering::SeqCst), "no key");
        *n
    };
    let work = pipeline::<String>()
        .map_async(Parallel::by_key(2, key), async |_: u64| Ok::<_, String>(()))
        .build()
        .expect("valid settings");
    let report = work.serve(&rt, &queue).await;
    assert_eq!((report.end, report.finished, report.retried), (RunEnd::Finished, 3, 1));
}

/// Workers that are dropped at any await, leases that are lost and stages that fail: each item is worked on by
/// one worker at a time, and finished once.
#[test]
#[ignore = "slow"]
fn no_item_is_lost_or_processed_by_two_workers() {
    survives(|rt: Sim| async move {
        let queue = Queue::new(&rt, 0..8);
        let censuses: Arc<Vec<Census>> = Arc::new((0..8).map(|_| Census::default()).collect());
        let serve = |name: &'static str| {
            let (rt, queue, censuses) = (rt.clone(), queue.clone(), Arc::clone(&censuses));
            rt.clone().spawn_named(name, async move {
                let (clock, own) = (rt.clone(), queue.clone());
                let step = async move |n: u64| {
                    let _alive = censuses[n as usize].enter();
                    clock.sleep(ms(n % 3)).await;
                    match clock.entropy() % 8 {
                        0 => return Err("it fails"),
                        1 => {
                            own.lose(n);
                            clock.sleep(ms(5)).await;
                            panic!("the item has no lease");
                        }
                        _ => {}
                    }
                    Ok(n)
                };
                let work = pipeline::<String>()
                    .map_async(Parallel::unordered(3), step)
                    .batch(Batch::size(2).within(ms(2)), async |_: Vec<u64>| Ok::<_, String>(()))
                    .build()
                    .unwrap();
                let report = work.serve(&rt, &queue).await;
                assert_conserved(&report);
                assert_eq!(report.end, RunEnd::Finished);
            })
        };
        let workers = [serve(WORKER), serve("other")];
        for worker in workers {
            done_or_dropped(worker.await);
        }
        assert_eq!(queue.finished(), [0, 1, 2, 3, 4, 5, 6, 7], "each item should finish once");
        assert!(
            censuses.iter().all(|census| census.most() == 1),
            "two workers processed the same item concurrently"
        );
        assert!(queue.state().leased.is_empty());
    });
}
