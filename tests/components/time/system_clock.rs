//! The shared alarm and the recent time, which only runtimes on the system's clock use.
//!
//! These tests run in real time. They check that things happen, and never too early, but not how
//! soon.

#![allow(clippy::disallowed_methods, reason = "the system's clock is the reference")]

use std::convert::Infallible;
use std::future::{Pending, pending};
use std::pin::Pin;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use mtaio::limit::{KeyedRateLimiter, Rate, RateLimiter};
use mtaio::time::{Timeout, timeout};
use mtaio::{DynRuntime, Runtime, RuntimeExt, TtlCache};
use mtaio_smol::Smol;
use mtaio_test::{LONG, on_every_real_runtime};
use mtaio_tokio::Tokio;
use smol::Executor;
use tokio::runtime::Builder;

use crate::time::{HOUR, ms};

/// Long enough for a timeout to share the alarm.
const LIMIT: Duration = ms(250);

on_every_real_runtime!(
    no_timeout_fires_early,
    work_that_ends_within_the_limit_succeeds,
    a_timeout_moves_to_a_task_on_another_thread,
    a_timeout_outlives_the_thread_that_started_it,
    a_cancelled_timeout_wakes_nobody,
    an_expired_entry_is_never_served,
    a_rate_holds_across_threads,
    a_token_that_is_due_is_never_refused,
);

async fn no_timeout_fires_early<R: Runtime>(rt: R) {
    let wait = async |micros| {
        let limit = LIMIT + Duration::from_micros(micros);
        let began = Instant::now();
        let elapsed = timeout(&rt, limit, pending::<()>()).await.unwrap_err();
        assert!(began.elapsed() >= limit && elapsed.waited() >= limit, "{elapsed:?}");
        assert_eq!(elapsed.limit(), limit);
    };
    join_all((0..5_000).map(wait)).await;
}

async fn work_that_ends_within_the_limit_succeeds<R: Runtime>(rt: R) {
    // The sleep is created before the timeout starts, and is a tick shorter.
    let wait = async |_| timeout(&rt, LIMIT, rt.sleep(LIMIT - ms(1))).await;
    assert!(join_all((0..10).map(wait)).await.iter().all(Result::is_ok));
}

async fn a_timeout_moves_to_a_task_on_another_thread<R: Runtime>(rt: R) {
    let Wait { timeout, .. } = Wait::start(&rt, LIMIT);
    assert!(rt.spawn(timeout).await.expect("the task should finish").is_err());
}

async fn a_timeout_outlives_the_thread_that_started_it<R: Runtime>(rt: R) {
    let inner = rt.clone();
    let wait = thread::spawn(move || Wait::start(&inner, LIMIT)).join().expect("expected no panic");
    rt.unblock(|| wait.expire()).await.expect("the timeout should fire");
}

async fn a_cancelled_timeout_wakes_nobody<R: Runtime>(rt: R) {
    let Wait { timeout, waker, woken } = Wait::start(&rt, HOUR);
    drop((timeout, waker));
    assert_eq!(woken.try_recv(), Err(mpsc::TryRecvError::Disconnected), "a waker is left");
}

async fn an_expired_entry_is_never_served<R: Runtime>(rt: R) {
    let ttl = ms(3);
    let cache = TtlCache::<u32, bool>::builder(1_000).default_ttl(ttl).build(&rt);
    let cache = cache.expect("the cache should be valid");

    for key in 0..100 {
        cache.insert(key, true);
        let expired_by = Instant::now() + ttl;
        loop {
            let has_expired = Instant::now() >= expired_by;
            let is_hit = if key % 2 == 0 {
                cache.get(&key).is_some()
            } else {
                cache
                    .get_or_load(&key, async || Ok::<_, Infallible>(false))
                    .await
                    .is_ok_and(|old| old)
            };
            if !is_hit {
                break;
            }
            assert!(!has_expired, "key {key} was served after its expiry");
        }
    }
}

async fn a_rate_holds_across_threads<R: Runtime>(rt: R) {
    const PER_SECOND: u32 = 50_000;
    const BURST: u32 = 5;

    let rate = Rate::per_second(PER_SECOND).expect("the rate should be valid");
    let plain = RateLimiter::new(&rt, rate, BURST).expect("the burst should be valid");
    let keyed = KeyedRateLimiter::<u8>::new(&rt, rate, BURST).expect("the burst should be valid");
    let checks: [&(dyn Fn() -> bool + Sync); 3] =
        [&|| plain.try_acquire().is_ok(), &|| keyed.try_acquire(&0).is_ok(), &|| {
            keyed.for_key_with(&1, rate, BURST).is_ok_and(|own| own.try_acquire().is_ok())
        }];

    for check in checks {
        let began = Instant::now();
        let admitted: usize = thread::scope(|scope| {
            let threads = [(); 3].map(|()| scope.spawn(|| (0..20_000).filter(|_| check()).count()));
            threads.into_iter().map(|thread| thread.join().expect("expected no panic")).sum()
        });

        // The recent time's lag is worth less than one token.
        let allowed = u64::from(BURST) + (began.elapsed() * PER_SECOND).as_secs() + 1;
        assert!(admitted as u64 <= allowed, "admitted {admitted}, expected at most {allowed}");
    }
}

async fn a_token_that_is_due_is_never_refused<R: Runtime>(rt: R) {
    let rate = Rate::per_second(2_000).expect("the rate should be valid");
    let limiter = RateLimiter::new(&rt, rate, 1).expect("the burst should be valid");

    assert!(limiter.try_acquire().is_ok());
    for _ in 0..200 {
        let due_by = Instant::now() + Duration::from_nanos(500_001);
        loop {
            let is_due = Instant::now() >= due_by;
            if limiter.try_acquire().is_ok() {
                break;
            }
            assert!(!is_due, "a token was refused after it was due");
        }
    }
}

#[test]
fn only_a_clock_that_cannot_pause_takes_the_shortcuts() {
    let (_runtime, multi_thread) = tokio(Builder::new_multi_thread().worker_threads(1));
    let (_runtime, current_thread) = tokio(&mut Builder::new_current_thread());

    assert!(multi_thread.system_timer_id().is_some());
    assert_eq!(DynRuntime::new(&multi_thread).system_timer_id(), multi_thread.system_timer_id());
    assert_eq!(current_thread.system_timer_id(), None, "these tests enable `test-util`");
    assert!(Smol::global().system_timer_id().is_some());
}

#[test]
fn a_tokio_runtime_that_shuts_down_stops_only_its_own_timeouts() {
    let (first_runtime, first) = tokio(Builder::new_multi_thread().worker_threads(1));
    let (_runtime, second) = tokio(Builder::new_multi_thread().worker_threads(1));
    let mut orphan = Wait::start(&first, HOUR);
    let other = Wait::start(&second, 2 * HOUR);
    let survivor = Wait::start(&second, LIMIT);

    drop(first_runtime);
    assert_eq!(orphan.woken.try_recv(), Ok(()));
    assert!(!orphan.is_ready());
    assert!(other.woken.try_recv().is_err());
    survivor.expire();
}

#[test]
fn a_smol_executor_that_is_dropped_stops_only_its_own_timeouts() {
    let executor = Arc::new(Executor::new());
    let second = Arc::new(Executor::new());
    let mut orphan = Wait::start(&Smol::new(&executor), 8 * LIMIT);
    let survivor = Wait::start(&Smol::new(&second), 8 * LIMIT);

    drop(executor);
    survivor.expire();
    assert!(!orphan.is_ready());
}

/// The runtime isn't driven until both are overdue, so the alarm itself calls their wakers.
#[test]
fn a_waker_that_panics_in_a_late_alarm_spares_its_neighbor() {
    struct Panics;

    impl Wake for Panics {
        fn wake(self: Arc<Self>) {
            panic!("broken waker");
        }
    }

    let (runtime, rt) = tokio(Builder::new_multi_thread().worker_threads(1));
    let (release, released) = mpsc::channel::<()>();
    let (block, blocked) = mpsc::channel();
    runtime.spawn(async move { block.send(()).map(|()| released.recv()) });
    blocked.recv().expect("the worker should start");

    let mut broken = Box::pin(timeout(&rt, LIMIT, pending::<()>()));
    let waker = Waker::from(Arc::new(Panics));
    assert!(broken.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    let neighbor = Wait::start(&rt, LIMIT);

    thread::sleep(2 * LIMIT);
    drop(release);
    neighbor.expire();
}

#[test]
fn an_idle_runtime_goes_back_to_sleep() {
    let wakeups = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&wakeups);
    let count = move || *counted.lock().expect("expected no panic") += 1;
    let (_runtime, rt) =
        tokio(Builder::new_multi_thread().worker_threads(1).on_thread_unpark(count));

    for _ in 0..1_000 {
        drop(Wait::start(&rt, HOUR));
    }
    drop(Wait::start(&rt, LIMIT));
    thread::sleep(12 * LIMIT);

    // Each of the two alarms wakes the worker when it is set. Tokio's wheel adds a few steps.
    let wakeups = *wakeups.lock().expect("expected no panic");
    assert!(wakeups <= 10, "the worker woke {wakeups} times");
}

/// The test runs again in a child process, which is stopped past the alarm and some deadlines.
#[cfg(target_os = "linux")]
#[test]
fn timeouts_and_expiries_survive_sigstop() {
    use std::env;
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    const IS_CHILD: &str = "MTAIO_STOPPED_CHILD";
    const READY: &str = "ready to be stopped";

    if env::var_os(IS_CHILD).is_some() {
        let (_runtime, tokio) = tokio(Builder::new_multi_thread().worker_threads(1));
        let runtimes = [DynRuntime::new(&tokio), DynRuntime::new(&Smol::global())];
        let limits = [LIMIT, 2 * LIMIT, 8 * LIMIT];
        let waits = runtimes.each_ref().map(|rt| limits.map(|limit| Wait::start(rt, limit)));
        let cache = TtlCache::<u8, u8>::builder(10).default_ttl(LIMIT).build(&tokio).unwrap();
        cache.insert(0, 0);
        let expired_by = Instant::now() + LIMIT;

        println!("{READY}");
        while Instant::now() < expired_by {
            cache.get(&0);
        }
        assert_eq!(cache.get(&0), None);
        return waits.into_iter().flatten().for_each(Wait::expire);
    }

    let test = thread::current().name().unwrap().to_owned();
    let mut command = mtaio_test::process::this_binary();
    command.args(["--exact", &test, "--nocapture"]).env(IS_CHILD, "1").stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().ends_with(READY)));

    let signal = |name| {
        let script = format!("kill -{name} {}", child.id());
        assert!(Command::new("sh").args(["-c", &script]).status().unwrap().success());
    };
    signal("STOP");
    thread::sleep(4 * LIMIT);
    signal("CONT");
    assert!(child.wait().unwrap().success());
}

fn tokio(builder: &mut Builder) -> (tokio::runtime::Runtime, Tokio) {
    let runtime = builder.enable_time().build().expect("the runtime should start");
    let rt = Tokio::new(runtime.handle().clone()).expect("timers should be enabled");
    (runtime, rt)
}

/// A timeout that has been polled once, outside any task.
struct Wait<R: Runtime> {
    timeout: Pin<Box<Timeout<'static, Pending<()>, R>>>,
    waker: Waker,
    woken: Receiver<()>,
}

impl<R: Runtime> Wait<R> {
    fn start(rt: &R, limit: Duration) -> Self {
        let (sender, woken) = mpsc::channel();
        let waker = Waker::from(Arc::new(Notify(sender)));
        let timeout = Box::pin(timeout(rt, limit, pending()).into_owned());

        // On an overloaded machine, it can expire during its first poll.
        let mut wait = Self { timeout, waker, woken };
        if wait.is_ready() {
            wait.waker.wake_by_ref();
        }
        wait
    }

    /// Polls the timeout, and checks that it isn't early.
    fn is_ready(&mut self) -> bool {
        let polled = self.timeout.as_mut().poll(&mut Context::from_waker(&self.waker));
        let check = |result: Result<(), mtaio::time::Elapsed>| {
            assert!(result.is_err_and(|elapsed| elapsed.waited() >= elapsed.limit()));
        };
        polled.map(check).is_ready()
    }

    /// Blocks until the timeout has fired. It polls only after a wakeup, so a lost one shows.
    fn expire(mut self) {
        loop {
            self.woken.recv_timeout(LONG).expect("the timeout should wake its task");
            if self.is_ready() {
                return;
            }
        }
    }
}

struct Notify(Sender<()>);

impl Wake for Notify {
    fn wake(self: Arc<Self>) {
        let _ = self.0.send(());
    }
}
