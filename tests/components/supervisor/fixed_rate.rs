//! Tasks that run at a fixed rate and on demand.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::assert_matches;
use std::future::{pending, ready};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use mtaio::callback::NoArgCallback;
use mtaio::error::{find_cause, is_timed_out};
use mtaio::supervisor::{NextStep, Restart, Supervisor, Trigger, TriggerError};
use mtaio::time::{Deadline, timeout};
use mtaio::{CancellationToken, RetryAfter, Retryable, Runtime, RuntimeExt};
use mtaio_test::{
    Bomb, Census, Gate, Host, LONG, TokioCurrentThread, WORKER, block_on, done_or_dropped,
    eventually, in_virtual_time, ms, on_every_runtime, poll_once, survives,
};

on_every_runtime!(
    seeds = 20;
    every_caller_gets_a_run_that_began_after_its_request,
    errors_and_panics_reach_callers_and_never_stop_the_service,
    a_shutdown_finishes_the_current_run_and_rejects_the_next,
    a_run_that_is_cancelled_is_cut_off,
    a_task_that_is_spawned_during_the_shutdown_never_runs,
);

in_virtual_time!(
    seeds = 50;
    runs_and_results_match_the_model,
    a_run_that_ends_on_a_tick_does_not_skip_it,
    a_start_in_the_past_runs_once_and_keeps_its_beat,
    a_deadline_ends_the_wait_but_not_the_run,
    a_failure_is_reported_with_the_time_until_the_next_run,
    the_schedule_recovers_from_a_run_that_times_out,
);

const HOUR: Duration = Duration::from_hours(1);

fn supervisor(rt: &impl Runtime) -> Supervisor {
    Supervisor::new(rt, &CancellationToken::new())
}

/// Spawns a task that runs only on request.
fn on_demand<F, E>(
    rt: &impl Runtime,
    tasks: &Supervisor,
    job: impl NoArgCallback<Future = F, Output = Result<(), E>> + Send + 'static,
) -> Trigger
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: Into<Box<dyn std::error::Error + Send + Sync>> + 'static,
{
    tasks.try_spawn_at_fixed_rate("sync", rt.now() + HOUR, HOUR, job).unwrap()
}

/// When each run began, in milliseconds.
#[derive(Clone, Default)]
struct Runs(Arc<Mutex<Vec<u64>>>);

impl Runs {
    /// Spawns a task whose runs take the given times in turn, and fail with their number.
    fn spawn(
        rt: &impl Runtime,
        tasks: &Supervisor,
        start: mtaio::Instant,
        period: u64,
        lengths: Vec<u64>,
    ) -> (Self, Trigger) {
        let runs = Self::default();
        let (list, rt, origin) = (runs.clone(), rt.clone(), rt.now());
        let job = async move || {
            let number = list.get().len();
            list.0.lock().unwrap().push((rt.now() - origin).as_millis() as u64);
            rt.sleep(ms(lengths[number % lengths.len()])).await;
            Err::<(), _>(number.to_string())
        };
        (runs, tasks.try_spawn_at_fixed_rate("sync", start, ms(period), job).unwrap())
    }

    fn get(&self) -> Vec<u64> {
        self.0.lock().unwrap().clone()
    }
}

/// Steps through each millisecond before `end`, and returns when the runs begin.
fn model(start: u64, period: u64, lengths: &[u64], requests: &[u64], end: u64) -> Vec<u64> {
    let mut runs = Vec::new();
    let mut busy_until = 0;
    let mut is_requested = false;
    for now in 0..end {
        is_requested |= requests.contains(&now);
        let is_tick = now >= start && (now - start).is_multiple_of(period);
        if now >= busy_until && (is_tick || is_requested) {
            busy_until = now + lengths[runs.len() % lengths.len()];
            is_requested = false;
            runs.push(now);
        }
    }
    runs
}

async fn runs_and_results_match_the_model<R: Runtime>(rt: R) {
    // Ticks and lengths are multiples of 20 ms, and each request has a remainder of its own. So no
    // request coincides with the start of a run, which could then go either way.
    let draw = |below: u64| 20 * (rt.entropy() % below);
    let start = draw(10);
    let period = 20 + draw(8);
    let lengths = Vec::from_iter((0..7).map(|i| 20 + draw(if i == 0 { 30 } else { 5 })));
    let requests = Vec::from_iter((1..20).map(|remainder| draw(100) + remainder));
    let expected = model(start, period, &lengths, &requests, 4_000);

    let tasks = supervisor(&rt);
    let origin = rt.now();
    let (runs, trigger) = Runs::spawn(&rt, &tasks, origin + ms(start), period, lengths.clone());
    let callers = Vec::from_iter(requests.iter().map(|&at| {
        let (inner, trigger) = (rt.clone(), trigger.clone());
        rt.spawn(async move {
            inner.sleep_until(origin + ms(at)).await;
            (format!("{:#}", trigger.run_now().await.unwrap_err()), inner.now() - origin)
        })
    }));
    drop(trigger);

    for (at, caller) in requests.iter().zip(callers) {
        let run = expected.iter().position(|began| began >= at).unwrap();
        let ended = ms(expected[run] + lengths[run % lengths.len()]);
        assert_eq!(caller.await.unwrap(), (format!("the requested run failed: {run}"), ended));
    }
    rt.sleep_until(origin + ms(4_000)).await;
    tasks.shutdown(LONG).await.unwrap();
    assert_eq!(Vec::from_iter(runs.get().into_iter().filter(|at| *at < 4_000)), expected);
}

async fn a_run_that_ends_on_a_tick_does_not_skip_it<R: Runtime>(rt: R) {
    let tasks = supervisor(&rt);
    let (runs, _) = Runs::spawn(&rt, &tasks, rt.now(), 10, vec![0, 10, 11, 20]);
    rt.sleep(ms(65)).await;
    assert_eq!(runs.get(), [0, 10, 20, 40, 60]);
    tasks.shutdown(LONG).await.unwrap();
}

async fn a_start_in_the_past_runs_once_and_keeps_its_beat<R: Runtime>(rt: R) {
    let tasks = supervisor(&rt);
    let start = rt.now();
    rt.sleep(ms(37)).await;
    let (runs, _) = Runs::spawn(&rt, &tasks, start, 10, vec![1]);
    rt.sleep(ms(20)).await;
    assert_eq!(runs.get(), [0, 3, 13]);
    tasks.shutdown(LONG).await.unwrap();
}

async fn a_deadline_ends_the_wait_but_not_the_run<R: Runtime>(rt: R) {
    let tasks = supervisor(&rt);
    let finished = Gate::default();
    let job = {
        let (rt, finished) = (rt.clone(), finished.clone());
        async move || mtaio::time::sleep(&rt, ms(50)).await.map(|()| finished.open())
    };
    let request = async { on_demand(&rt, &tasks, job).run_now().await };

    let error = Deadline::after(&rt, ms(10)).attach(request).await.unwrap_err();
    assert_matches!(error, TriggerError::Elapsed(_));
    assert!(is_timed_out(&error) && !error.is_retryable());
    rt.sleep(ms(41)).await;
    assert!(finished.is_open());
    tasks.shutdown(LONG).await.unwrap();
}

async fn a_failure_is_reported_with_the_time_until_the_next_run<R: Runtime>(rt: R) {
    let (sender, steps) = mpsc::channel();
    let tasks = supervisor(&rt).on_end(move |end| sender.send(end.next).unwrap());
    let (_, trigger) = Runs::spawn(&rt, &tasks, rt.now(), 100, vec![10]);
    rt.sleep(ms(5)).await;
    trigger.run_now().await.unwrap_err();
    rt.sleep(ms(85)).await;

    let report = tasks.shutdown(LONG).report().await;
    let expected = [NextStep::Restart(ms(0)), NextStep::Restart(ms(80)), NextStep::Stop];
    assert_eq!(Vec::from_iter(steps.try_iter()), expected);
    assert_eq!((report.failed.len(), report.failed_during_shutdown.len()), (0, 1));
}

async fn the_schedule_recovers_from_a_run_that_times_out<R: Runtime>(rt: R) {
    let tasks = supervisor(&rt);
    let minute = Duration::from_mins(1);
    let (inner, recovery) = (rt.clone(), rt.now() + minute);
    let job = async move || {
        let sync = inner.sleep(if inner.now() < recovery { HOUR } else { ms(1) });
        timeout(&inner, 5 * minute, sync).await
    };
    let sync = tasks.try_spawn_at_fixed_rate("sync", rt.now(), minute, job).unwrap();

    let error = sync.run_now().await.unwrap_err();
    assert!(is_timed_out(&error) && error.is_retryable());
    sync.run_now().await.unwrap();
    assert_eq!(tasks.stats().tasks[0].errors, 1);
    tasks.shutdown(LONG).await.unwrap();
}

/// A task that copies `edited` to `synced`.
#[derive(Clone, Default)]
struct Stock {
    edited: Arc<AtomicU64>,
    synced: Arc<AtomicU64>,
    runs: Census,
}

impl Stock {
    fn spawn(&self, rt: &impl Runtime, tasks: &Supervisor, period: Duration) -> Trigger {
        let (stock, inner) = (self.clone(), rt.clone());
        let job = async move || {
            let _run = stock.runs.enter();
            let seen = stock.edited.load(Ordering::SeqCst);
            inner.yield_now().await;
            stock.synced.store(seen, Ordering::SeqCst);
            io::Result::Ok(())
        };
        tasks.try_spawn_at_fixed_rate("sync", rt.now(), period, job).unwrap()
    }

    async fn edit_and_sync(self, trigger: Trigger, times: usize) {
        for _ in 0..times {
            let edit = self.edited.fetch_add(1, Ordering::SeqCst) + 1;
            trigger.run_now().await.unwrap();
            assert!(self.synced.load(Ordering::SeqCst) >= edit, "the run should see the edit");
        }
    }
}

async fn every_caller_gets_a_run_that_began_after_its_request<R: Runtime>(rt: R) {
    let tasks = supervisor(&rt);
    let stock = Stock::default();
    let trigger = stock.spawn(&rt, &tasks, ms(1));
    let callers = [(); 4].map(|()| rt.spawn(stock.clone().edit_and_sync(trigger.clone(), 30)));
    for caller in callers {
        caller.await.unwrap();
    }

    tasks.shutdown(LONG).await.unwrap();
    assert_eq!(stock.runs.most(), 1);
}

#[test]
fn a_caller_can_be_dropped_at_any_await() {
    survives(async |rt| {
        let tasks = supervisor(&rt);
        let stock = Stock::default();
        let trigger = stock.spawn(&rt, &tasks, HOUR);
        let caller = rt.spawn_named(WORKER, stock.clone().edit_and_sync(trigger.clone(), 3));
        stock.clone().edit_and_sync(trigger, 3).await;
        done_or_dropped(caller.await);

        tasks.shutdown(LONG).await.unwrap();
        assert_eq!(stock.runs.most(), 1);
    });
}

#[test]
fn no_caller_hangs_wherever_the_task_is_dropped() {
    survives(async |rt| {
        let tasks = supervisor(&rt);
        let inner = rt.clone();
        let job = async move || mtaio::time::sleep(&inner, ms(5)).await;
        let trigger = tasks.try_spawn_at_fixed_rate(WORKER, rt.now(), HOUR, job).unwrap();
        let mut is_gone = false;
        let mut is_cut_off = false;
        for _ in 0..3 {
            match trigger.run_now().await {
                Err(TriggerError::ShutDown) => is_gone = true,
                Err(TriggerError::CutOff) if !is_gone => (is_gone, is_cut_off) = (true, true),
                result => assert!(result.is_ok() && !is_gone, "{result:?}"),
            }
        }

        // The scheduled run can be cut off too, and no caller waits for that one.
        let result = tasks.shutdown(LONG).await;
        assert!(if is_cut_off { result.is_err() } else { result.is_ok() || is_gone }, "{result:?}");
    });
}

async fn errors_and_panics_reach_callers_and_never_stop_the_service<R: Runtime>(rt: R) {
    #[derive(Debug, thiserror::Error)]
    #[error("an error that panics when it is dropped")]
    struct Explosive(Bomb);

    let tasks = supervisor(&rt).restart(Restart::never()).unwrap();
    let tasks = tasks.on_end(|_| panic!("a hook, on purpose"));
    let runs = Arc::new(AtomicU64::new(0));
    let trigger = on_demand(&rt, &tasks, move || match runs.fetch_add(1, Ordering::SeqCst) {
        0..12 => panic!("on purpose"),
        12 => ready(Err(RetryAfter::new(LONG, io::Error::other("busy")))),
        _ => ready(Ok(())),
    });

    for _ in 0..12 {
        let error = trigger.run_now().await.unwrap_err();
        assert_eq!(error.to_string(), "the requested run panicked: on purpose");
        assert!(!error.is_retryable());
    }
    let error = trigger.run_now().await.unwrap_err();
    assert_eq!(find_cause::<io::Error>(&error).unwrap().to_string(), "busy");
    assert_eq!(error.retry_after(), Some(LONG));
    assert!(mtaio::Error::from(error).is_retryable());
    trigger.run_now().await.unwrap();
    let stats = tasks.stats().tasks.remove(0);
    assert_eq!((stats.is_running, stats.errors, stats.panics), (true, 1, 12));

    let explodes = async || Err::<(), _>(Explosive(Bomb("a destructor, on purpose")));
    tasks.try_spawn_at_fixed_rate("explosive", rt.now(), ms(1), explodes).unwrap();
    eventually(&rt, "it runs again", || tasks.stats().tasks[1].errors > 1).await;
    tasks.shutdown(LONG).await.unwrap();
}

/// Spawns a task whose runs open the first gate, and then wait for the second.
fn gated(rt: &impl Runtime, tasks: &Supervisor) -> (Trigger, Gate, Gate) {
    let gates = (Gate::default(), Gate::default());
    let (began, may_end) = gates.clone();
    let trigger = on_demand(rt, tasks, async move || {
        began.open();
        may_end.passed().await;
        io::Result::Ok(())
    });
    (trigger, gates.0, gates.1)
}

async fn a_shutdown_finishes_the_current_run_and_rejects_the_next<R: Runtime>(rt: R) {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    let (trigger, began, may_end) = gated(&rt, &tasks);
    let mut current = Box::pin(trigger.run_now());
    assert!(poll_once(&mut current).await.is_pending());
    began.passed().await;
    let mut next = Box::pin(trigger.run_now());
    assert!(poll_once(&mut next).await.is_pending());

    stop.cancel();
    assert_matches!(next.await, Err(TriggerError::ShutDown));
    assert!(poll_once(&mut current).await.is_pending());
    may_end.open();
    current.await.unwrap();
    assert!(tasks.shutdown(LONG).report().await.cut_off.is_empty());
    assert!(tasks.stats().tasks[0].has_stopped);
}

async fn a_run_that_is_cancelled_is_cut_off<R: Runtime>(rt: R) {
    for is_dropped in [false, true] {
        let tasks = supervisor(&rt);
        let (trigger, began, _) = gated(&rt, &tasks);
        let mut current = Box::pin(trigger.run_now());
        assert!(poll_once(&mut current).await.is_pending());
        began.passed().await;

        if is_dropped {
            drop(tasks);
        } else {
            tasks.shutdown(Duration::ZERO).await.unwrap_err();
        }
        assert_matches!(current.await, Err(TriggerError::CutOff));
        assert_matches!(trigger.run_now().await, Err(TriggerError::ShutDown));
    }
}

async fn a_task_that_is_spawned_during_the_shutdown_never_runs<R: Runtime>(rt: R) {
    let tasks = supervisor(&rt);
    tasks.shutdown(LONG).await.unwrap();
    let (trigger, began, _) = gated(&rt, &tasks);
    assert_matches!(trigger.run_now().await, Err(TriggerError::ShutDown));
    assert!(!began.is_open());
}

#[test]
fn a_request_fails_once_the_runtime_is_gone() {
    let (rt, tasks, earlier) = TokioCurrentThread::run(async |rt| {
        let tasks = supervisor(&rt);
        let trigger = on_demand(&rt, &tasks, pending::<io::Result<()>>);
        (rt, tasks, trigger)
    });
    let later = on_demand(&rt, &tasks, pending::<io::Result<()>>);
    for trigger in [earlier, later] {
        assert_matches!(block_on(trigger.run_now()), Err(TriggerError::ShutDown));
    }
}
