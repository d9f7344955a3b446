//! The rules of the alarm, on a clock that the test moves.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::SystemTime;

use futures_util::FutureExt;
use mtaio_runtime::TaskName;

use super::*;
use crate::sync::lock;
use crate::time::Timer;

#[test]
fn only_long_timeouts_share_a_timer() {
    for (dues, timers) in [
        (&[199, 199, 199][..], 3),
        (&[200, 200, 5_000], 1),
        // An alarm rings too late for an earlier deadline, but the next one covers both.
        (&[5_000, 1_000, 1_000, 5_000], 2),
        (&[1_000; MAX_ENTRIES], 1),
        (&[1_000; MAX_ENTRIES + 1], 2),
    ] {
        let rt = Manual::new();
        let _waits: Vec<_> = dues.iter().map(|due| Wait::start(&rt, *due)).collect();
        assert_eq!(rt.timers(), timers, "{dues:?}");
    }
}

#[test]
fn each_timeout_is_woken_once_and_exactly_when_it_is_due() {
    let rt = Manual::new();
    let dues = [1_000, 1_000, 1_001, 300, 2_000];
    let mut waits = dues.map(|due| Wait::start(&rt, due));

    for now in 0..=2_000 {
        rt.advance_to(now);
        assert_eq!(waits.each_ref().map(Wait::wakes), dues.map(|due| u32::from(due <= now)));
    }

    let created = lock(&rt.0).created;
    assert!(waits.iter_mut().all(Wait::is_ready));
    assert_eq!(lock(&rt.0).created, created, "expiring should need no further timer");
}

#[test]
fn a_poll_at_any_stage_leaves_the_firing_time_alone() {
    // The alarm rings at 900.
    for polled_at in [0, 899, 900, 999] {
        for (is_new_task, due) in [(false, 1_000), (true, 1_000), (false, 3_000), (true, 3_000)] {
            let rt = Manual::new();
            let mut wait = Wait::start(&rt, 1_000);
            rt.advance_to(polled_at);

            wait.due = due;
            if is_new_task {
                wait.task = Arc::default();
            }
            assert!(!wait.is_ready());
            wait.assert_fires_on_time();
        }
    }
}

#[test]
fn a_timeout_follows_its_deadline_to_an_earlier_or_a_later_time() {
    let rt = Manual::new();
    let mut earlier = Wait::start(&rt, 1_000);
    let mut later = Wait::start(&rt, 1_000);

    earlier.due = 500;
    assert!(!earlier.is_ready());
    earlier.assert_fires_on_time();

    rt.advance_to(1_000);
    later.due = 2_000;
    assert!(!later.is_ready());
}

#[test]
fn a_late_alarm_fires_only_the_timeouts_that_are_due() {
    let rt = Manual::new();
    let mut due = Wait::start(&rt, 1_000);
    let mut later = Wait::start(&rt, 9_000);

    rt.advance_to(5_000);
    assert_eq!((due.wakes(), later.wakes()), (1, 0));
    assert!(due.is_ready());
    later.assert_fires_on_time();
}

#[test]
fn an_idle_thread_keeps_no_timer_waker_or_runtime() {
    let rt = Manual::new();
    let waits: Vec<_> = (0..10 * MAX_ENTRIES).map(|_| Wait::start(&rt, 1_000)).collect();
    let task = Arc::downgrade(&waits[0].task);

    drop(waits);
    assert_eq!((rt.timers(), task.strong_count()), (1, 0));

    rt.advance_to(900);
    assert_eq!((rt.timers(), Arc::strong_count(&rt.0)), (0, 1));
    let alarm = ALARM.take().unwrap();
    assert_eq!(alarm.state.lock().entries.capacity(), 0);
}

#[test]
fn a_cancelled_timeout_drops_its_exact_timer() {
    let rt = Manual::new();
    let wait = Wait::start(&rt, 1_000);
    rt.advance_to(900);
    assert_eq!(rt.timers(), 1);

    drop(wait);
    assert_eq!(rt.timers(), 0);
}

#[test]
fn a_shutdown_wakes_the_timeouts_and_fires_none() {
    for now in [0, 960] {
        let rt = Manual::new();
        let mut waits = [1_000, 2_000].map(|due| Wait::start(&rt, due));

        rt.shut_down_at(now);
        for wait in &mut waits {
            assert_eq!(wait.wakes(), 1);
            assert!(!wait.is_ready() && wait.timer.is_orphaned());
        }
        assert!(Wait::start(&rt, 3_000).timer.is_orphaned());
    }
}

/// Tokio panics when such a timer is polled. The alarm is overdue if nobody has driven the runtime.
#[test]
fn a_shutdown_creates_no_timer_even_if_the_alarm_is_overdue() {
    for now in [0, 960, 5_000] {
        let rt = Manual::new();
        let _waits = [1_000, 9_000].map(|due| Wait::start(&rt, due));

        rt.shut_down_at(now);
        assert_eq!(lock(&rt.0).created, 1, "at {now} ms");
    }
}

#[test]
fn two_runtimes_on_one_thread_share_nothing() {
    let stopped = Manual::new();
    let _first = Wait::start(&stopped, 1_000);

    Wait::start(&Manual::new(), 2_000).assert_fires_on_time();
}

#[test]
fn a_waker_that_panics_delays_no_other_timeout() {
    let rt = Manual::new();
    let _broken = Wait::start_with(&rt, 1_000, || panic!("broken waker"));
    let mut due = Wait::start(&rt, 1_000);
    let mut later = Wait::start(&rt, 2_000);

    rt.advance_to(1_000);
    assert_eq!(due.wakes(), 1);
    assert!(due.is_ready());
    later.assert_fires_on_time();
}

#[test]
fn a_waker_runs_outside_the_lock() {
    let rt = Manual::new();
    let neighbor = Mutex::new(Some(Wait::start(&rt, 2_000)));
    let wait = Wait::start_with(&rt, 2_000, move || drop(lock(&neighbor).take()));

    rt.advance_to(2_000);
    assert_eq!(wait.wakes(), 1);
}

/// A timeout that began at zero, and its task. Times are in milliseconds.
struct Wait {
    rt: Manual,
    timer: Pin<Box<Timer<ManualSleep>>>,
    due: u64,
    task: Arc<Task>,
}

impl Wait {
    fn start(rt: &Manual, due: u64) -> Self {
        Self::start_with(rt, due, || ())
    }

    fn start_with(rt: &Manual, due: u64, on_wake: impl Fn() + Send + Sync + 'static) -> Self {
        let task = Arc::new(Task { wakes: AtomicU32::new(0), on_wake: Some(Box::new(on_wake)) });
        let mut wait = Self { rt: rt.clone(), timer: Box::pin(Timer::new()), due, task };
        assert!(!wait.is_ready());
        wait
    }

    fn is_ready(&mut self) -> bool {
        let waker = Waker::from(Arc::clone(&self.task));
        let cx = &mut Context::from_waker(&waker);
        self.timer.as_mut().poll_limit(cx, &self.rt, Instant::ZERO, at(self.due)).is_ready()
    }

    fn wakes(&self) -> u32 {
        self.task.wakes.load(Ordering::Relaxed)
    }

    #[track_caller]
    fn assert_fires_on_time(&mut self) {
        self.rt.advance_to(self.due - 1);
        assert_eq!(self.wakes(), 0, "woken early");

        self.rt.advance_to(self.due);
        assert_eq!(self.wakes(), 1);
        assert!(self.is_ready());
    }
}

#[derive(Default)]
struct Task {
    wakes: AtomicU32,
    on_wake: Option<Box<dyn Fn() + Send + Sync>>,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wakes.fetch_add(1, Ordering::Relaxed);
        if let Some(on_wake) = &self.on_wake {
            on_wake();
        }
    }
}

fn at(millis: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(millis)
}

/// A runtime that has only timers, and tasks that never wait.
#[derive(Clone)]
struct Manual(Arc<Mutex<Driver>>);

#[derive(Default)]
struct Driver {
    millis: u64,
    created: u64,
    pending: BTreeMap<u64, (Instant, Waker)>,
    is_shut_down: bool,
}

impl Manual {
    fn new() -> Self {
        Self(Arc::default())
    }

    fn timers(&self) -> usize {
        lock(&self.0).pending.len()
    }

    fn advance_to(&self, millis: u64) {
        let mut driver = lock(&self.0);
        driver.millis = millis;
        let is_shut_down = driver.is_shut_down;
        let fires = |_: &u64, (due, _): &mut (Instant, Waker)| is_shut_down || *due <= at(millis);
        let fired: Vec<_> = driver.pending.extract_if(.., fires).collect();
        drop(driver);

        for (_, (_, waker)) in fired {
            waker.wake();
        }
    }

    fn shut_down_at(&self, millis: u64) {
        lock(&self.0).is_shut_down = true;
        self.advance_to(millis);
    }
}

impl Runtime for Manual {
    type Sleep = ManualSleep;

    fn now(&self) -> Instant {
        at(lock(&self.0).millis)
    }

    fn wall_clock(&self) -> SystemTime {
        unreachable!()
    }

    fn entropy(&self) -> u64 {
        unreachable!()
    }

    fn id_entropy(&self) -> u64 {
        unreachable!()
    }

    fn sleep_until(&self, due: Instant) -> ManualSleep {
        let mut driver = lock(&self.0);
        driver.created += 1;
        ManualSleep { rt: self.clone(), id: driver.created, due }
    }

    fn spawn_detached<F: Future<Output = ()>>(&self, _: TaskName, future: F) {
        if !lock(&self.0).is_shut_down {
            future.now_or_never().unwrap();
        }
    }

    fn spawn_blocking(&self, _: Box<dyn FnOnce() + Send>) {
        unreachable!()
    }

    fn system_timer_id(&self) -> Option<u64> {
        Some(Arc::as_ptr(&self.0).addr() as u64)
    }
}

struct ManualSleep {
    rt: Manual,
    id: u64,
    due: Instant,
}

impl Future for ManualSleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_orphaned() {
            return Poll::Pending;
        }
        if self.rt.now() >= self.due {
            return Poll::Ready(());
        }
        let _old = lock(&self.rt.0).pending.insert(self.id, (self.due, cx.waker().clone()));
        Poll::Pending
    }
}

impl Sleep for ManualSleep {
    fn reset(mut self: Pin<&mut Self>, due: Instant) {
        self.due = due;
    }

    fn is_orphaned(&self) -> bool {
        lock(&self.rt.0).is_shut_down
    }
}

impl Drop for ManualSleep {
    fn drop(&mut self) {
        let _waker = lock(&self.rt.0).pending.remove(&self.id);
    }
}
