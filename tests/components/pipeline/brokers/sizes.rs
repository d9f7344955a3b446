//! How many messages a fetch asks for, and the rates that the guide's recipes reach.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::FutureExt;
use futures::future::join_all;
use mtaio::pipeline::{Broker, BrokerSource, Outcome, Parallel, Reply, Source, pipeline};
use mtaio::time::timeout;
use mtaio::{CancellationToken, Instant, Runtime, RuntimeExt};
use mtaio_runtime::DynRuntime;
use mtaio_test::in_virtual_time;

use super::{LEASE, secs};

in_virtual_time! { seeds = 1;
    a_run_continues_if_the_broker_rejects_large_fetches,
    a_fetch_finds_a_limit_that_was_lowered,
    a_passing_error_does_not_shrink_a_fetch,
    a_fetch_has_its_full_size_again_after_any_outage,
    a_broker_that_throttles_gets_full_fetches,
    a_broker_that_limits_the_size_and_throttles_rejected_calls_is_served,
    a_broker_that_throttles_gets_full_fetches_again_after_any_outage,
    a_fetch_grows_to_the_limit_of_a_broker_that_throttles,
    a_buffer_hides_the_round_trip,
    several_sources_multiply_the_rate_of_small_fetches,
}

const ROUND_TRIP: Duration = Duration::from_millis(20);
const CALL: Duration = Duration::from_millis(10);

/// A distant broker with an endless backlog.
#[derive(Clone)]
struct Remote {
    rt: DynRuntime,
    /// The most that a fetch returns, like `max.min(10)` on SQS.
    cap: usize,
    state: Arc<Mutex<State>>,
}

struct State {
    /// A larger fetch fails.
    limit: usize,
    /// How many of the next fetches fail.
    errors: u32,
    /// A fetch fails if it comes sooner than this after the last one that succeeded.
    min_gap: Duration,
    /// Whether a fetch that is too large starts that gap too.
    counts_rejections: bool,
    throttled_until: Instant,
    requests: Vec<usize>,
    finished: Vec<Instant>,
}

impl Remote {
    fn new(rt: &DynRuntime, cap: usize) -> Self {
        let state = State {
            limit: usize::MAX,
            errors: 0,
            min_gap: Duration::ZERO,
            counts_rejections: false,
            throttled_until: Instant::ZERO,
            requests: Vec::new(),
            finished: Vec::new(),
        };
        Self { rt: rt.clone(), cap, state: Arc::new(Mutex::new(state)) }
    }

    fn source(&self) -> BrokerSource<Self> {
        BrokerSource::builder(self.clone()).lease(LEASE).build(&self.rt).unwrap()
    }

    /// Serves for 2 s, and returns how many messages were finished in the last second.
    async fn rate(&self, sources: usize, buffer: Option<usize>) -> usize {
        let rt = self.rt.clone();
        let call = move |_: Arc<()>| rt.sleep(CALL).map(anyhow::Ok);
        let measured = self.rt.now() + secs(1)..self.rt.now() + secs(2);
        let stop = CancellationToken::new();
        stop.cancel_on(&self.rt, self.rt.sleep_until(measured.end));

        let sources: Vec<_> = (0..sources).map(|_| self.source()).collect();
        let start = pipeline::<anyhow::Error>().map(|message: Arc<()>| message);
        let reports = if let Some(capacity) = buffer {
            let calls = start.buffer(capacity).map_async(Parallel::unordered(16), call);
            let calls = calls.build().unwrap();
            join_all(sources.iter().map(async |it| calls.serve(&self.rt, it).until(&stop).await))
                .await
        } else {
            let calls = start.map_async(Parallel::unordered(16), call).build().unwrap();
            join_all(sources.iter().map(async |it| calls.serve(&self.rt, it).until(&stop).await))
                .await
        };
        for report in reports {
            assert_eq!(report.into_result().unwrap().lost, 0);
        }
        self.rt.sleep(ROUND_TRIP * 3).await; // A cancelled fetch releases its messages.

        self.state.lock().unwrap().finished.iter().filter(|at| measured.contains(at)).count()
    }
}

impl Broker for Remote {
    type Message = ();
    type Error = anyhow::Error;

    async fn fetch(&self, max: usize) -> Result<Vec<()>> {
        self.rt.sleep(ROUND_TRIP).await;

        let mut state = self.state.lock().unwrap();
        state.requests.push(max);
        let is_up = state.errors == 0;
        state.errors = state.errors.saturating_sub(1);
        ensure!(is_up, "connection refused");
        ensure!(self.rt.now() >= state.throttled_until, "too many requests");
        if max <= state.limit || state.counts_rejections {
            state.throttled_until = self.rt.now() + state.min_gap;
        }
        ensure!(max <= state.limit, "the batch is too large");
        Ok(vec![(); max.min(self.cap)])
    }

    fn attempt(&self, (): &()) -> u32 {
        1
    }

    async fn reply(&self, (): &(), reply: Reply<'_>) -> Result<()> {
        self.rt.sleep(ROUND_TRIP).await;
        if matches!(reply, Reply::Done) {
            self.state.lock().unwrap().finished.push(self.rt.now());
        }
        Ok(())
    }
}

async fn take(source: &BrokerSource<Remote>, max: usize) -> usize {
    let taken = source.take_batch(max).await.unwrap();
    join_all(taken.iter().map(|(_, receipt)| source.settle(receipt, &Outcome::Finish))).await.len()
}

async fn a_run_continues_if_the_broker_rejects_large_fetches(rt: DynRuntime) {
    for (limit, min_rate) in [(1, 5), (10, 50), (20, 100)] {
        let remote = Remote::new(&rt, usize::MAX);
        remote.state.lock().unwrap().limit = limit;

        let rate = remote.rate(1, Some(64)).await;
        assert!(rate >= min_rate, "{rate} a second with a limit of {limit}");
    }
}

async fn a_fetch_finds_a_limit_that_was_lowered(rt: DynRuntime) {
    let remote = Remote::new(&rt, usize::MAX);
    let source = remote.source();
    assert_eq!(take(&source, 256).await, 256);

    remote.state.lock().unwrap().limit = 10;
    let began = rt.now();
    for expected in [1, 2, 4, 8, 8, 8] {
        assert_eq!(take(&source, 256).await, expected);
    }
    assert!(rt.now() - began < secs(25), "{:?}", rt.now() - began);

    remote.state.lock().unwrap().limit = usize::MAX;
    assert_eq!(take(&source, 256).await, 256);
}

async fn a_passing_error_does_not_shrink_a_fetch(rt: DynRuntime) {
    let remote = Remote::new(&rt, usize::MAX);
    let source = remote.source();
    take(&source, 32).await;

    for errors in 1..8 {
        remote.state.lock().unwrap().errors = errors;
        take(&source, 32).await;
    }
    assert_eq!(remote.state.lock().unwrap().requests, [32; 36]);
}

async fn a_fetch_has_its_full_size_again_after_any_outage(rt: DynRuntime) {
    for errors in 1..=17 {
        let remote = Remote::new(&rt, usize::MAX);
        let source = remote.source();
        remote.state.lock().unwrap().errors = errors;

        assert!((1..=32).contains(&take(&source, 32).await));
        take(&source, 32).await;
        assert_eq!(remote.state.lock().unwrap().requests[errors as usize + 1..], [32]);
    }
}

async fn a_broker_that_throttles_gets_full_fetches(rt: DynRuntime) {
    let remote = Remote::new(&rt, usize::MAX);
    remote.state.lock().unwrap().min_gap = Duration::from_millis(100);
    let source = remote.source();

    let end = rt.now() + secs(30);
    let mut messages = 0;
    while rt.now() < end {
        assert_eq!(take(&source, 16).await, 16);
        messages += 16;
    }
    assert!(messages >= 2_255, "{messages} messages in 30 s");
}

async fn a_broker_that_limits_the_size_and_throttles_rejected_calls_is_served(rt: DynRuntime) {
    let remote = Remote::new(&rt, usize::MAX);
    remote.state.lock().unwrap().limit = 10;
    remote.state.lock().unwrap().min_gap = Duration::from_millis(30);
    remote.state.lock().unwrap().counts_rejections = true;
    let source = remote.source();

    let mut messages = 0;
    let consume = async {
        while messages < 2_000 {
            messages += take(&source, 32).await;
        }
    };
    assert!(timeout(&rt, secs(180), consume).await.is_ok(), "{messages} messages in 3 minutes");
}

async fn a_broker_that_throttles_gets_full_fetches_again_after_any_outage(rt: DynRuntime) {
    for errors in 1..=17 {
        let remote = Remote::new(&rt, usize::MAX);
        remote.state.lock().unwrap().min_gap = Duration::from_millis(100);
        remote.state.lock().unwrap().errors = errors;
        let source = remote.source();
        take(&source, 16).await;

        let end = rt.now() + secs(40);
        while take(&source, 16).await < 16 {
            assert!(rt.now() < end, "fetches are still small after {errors} errors");
        }
    }
}

async fn a_fetch_grows_to_the_limit_of_a_broker_that_throttles(rt: DynRuntime) {
    let remote = Remote::new(&rt, usize::MAX);
    remote.state.lock().unwrap().limit = 100;
    remote.state.lock().unwrap().min_gap = Duration::from_millis(70);
    let source = remote.source();

    for expected in [2, 4, 8, 16, 32, 64, 64, 64] {
        assert_eq!(take(&source, 256).await, expected);
    }
}

async fn a_buffer_hides_the_round_trip(rt: DynRuntime) {
    let plain = Remote::new(&rt, usize::MAX).rate(1, None).await;
    let buffered = Remote::new(&rt, usize::MAX).rate(1, Some(64)).await;

    assert!((350..=450).contains(&plain), "{plain}");
    assert!((1_550..=1_650).contains(&buffered), "{buffered}");
}

async fn several_sources_multiply_the_rate_of_small_fetches(rt: DynRuntime) {
    let one = Remote::new(&rt, 10).rate(1, Some(64)).await;
    let four = Remote::new(&rt, 10).rate(4, Some(64)).await;

    assert!((480..=520).contains(&one), "{one}");
    assert!((1_920..=2_080).contains(&four), "{four}");
}
