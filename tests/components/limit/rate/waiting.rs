//! Waiters: their order, their time, and their cost in polls and timers.

use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::SystemTime;

use mtaio::limit::RateLimiter;
use mtaio::{Instant, Runtime, RuntimeExt, TaskName};
use mtaio_runtime::Sleep;
use mtaio_sim::{Explore, Sim};
use mtaio_test::{FAULTS, TimerCounter, Wakes, eventually, on_every_runtime, poll_with};

use crate::limit::rate::{at, limiter, ms, per_second};

/// The order and the polls of the waiters.
#[derive(Default)]
struct Log {
    order: Mutex<Vec<usize>>,
    polls: AtomicUsize,
}

/// Counts the polls of the future inside.
struct Counted<'a, F>(Pin<Box<F>>, &'a Log);

impl<F: Future> Future for Counted<'_, F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.1.polls.fetch_add(1, Ordering::SeqCst);
        self.0.as_mut().poll(cx)
    }
}

/// A runtime whose sleeps wake once too early.
#[derive(Clone)]
struct Early {
    rt: Sim,
    /// Whether the next poll of a sleep only wakes its task immediately.
    is_hasty: Arc<AtomicBool>,
}

/// It wakes once before its time, and has to be polled again then.
struct EarlySleep {
    sleep: Pin<Box<<Sim as Runtime>::Sleep>>,
    rt: Sim,
    deadline: Instant,
    is_hasty: Arc<AtomicBool>,
}

impl EarlySleep {
    fn early(rt: &Sim, deadline: Instant) -> Instant {
        rt.now() + (deadline - rt.now()) / 2
    }
}

impl Future for EarlySleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_hasty.swap(false, Ordering::SeqCst) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        while self.sleep.as_mut().poll(cx).is_ready() {
            if self.rt.now() >= self.deadline {
                return Poll::Ready(());
            }
            let deadline = self.deadline;
            self.sleep.as_mut().reset(deadline);
        }
        Poll::Pending
    }
}

impl Sleep for EarlySleep {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        let early = Self::early(&self.rt, deadline);
        self.deadline = deadline;
        self.sleep.as_mut().reset(early);
    }
}

impl Early {
    fn new(rt: &Sim) -> Self {
        Self { rt: rt.clone(), is_hasty: Arc::default() }
    }
}

impl Runtime for Early {
    type Sleep = EarlySleep;

    fn now(&self) -> Instant {
        self.rt.now()
    }

    fn wall_clock(&self) -> SystemTime {
        self.rt.wall_clock()
    }

    fn entropy(&self) -> u64 {
        self.rt.entropy()
    }

    fn id_entropy(&self) -> u64 {
        self.rt.id_entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> EarlySleep {
        let sleep = Box::pin(self.rt.sleep_until(EarlySleep::early(&self.rt, deadline)));
        let is_hasty = Arc::clone(&self.is_hasty);
        EarlySleep { sleep, rt: self.rt.clone(), deadline, is_hasty }
    }

    fn spawn_detached<F>(&self, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.rt.spawn_detached(name, future);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.rt.spawn_blocking(job);
    }
}

const CROWD: usize = 300;

/// Many callers wait, and some cancel. The rest are served in order, as fast as the rate allows, with two
/// polls each and a single timer.
async fn crowd(sim: Sim, burst: u32, gives_up: fn(usize) -> bool, lateness: u64) {
    let rt = TimerCounter::new(&Early::new(&sim));
    let limiter = limiter(&rt, per_second(1_000), burst);
    let log = Arc::new(Log::default());
    let tasks: Vec<_> = (0..CROWD)
        .map(|number| {
            let (limiter, log) = (limiter.clone(), Arc::clone(&log));
            // Each waits before the next one begins.
            let task = sim.spawn(async move {
                Counted(Box::pin(limiter.acquire()), &log).await.expect("should be admitted");
                log.order.lock().unwrap_or_else(PoisonError::into_inner).push(number);
            });
            (number, task)
        })
        .collect();
    sim.run_until_stalled().await;
    let start = sim.now();
    let mut staying = 0;
    for (number, task) in tasks {
        if number >= burst as usize && gives_up(number) {
            drop(task);
        } else {
            staying += 1;
            if number == CROWD - 1 {
                task.await.expect("the task should finish");
            } else {
                task.detach();
            }
        }
    }
    sim.run_until_stalled().await;
    let order = log.order.lock().unwrap_or_else(PoisonError::into_inner).clone();
    assert_eq!(order.len(), staying);
    assert!(order.is_sorted(), "overtaken: {order:?}");
    let took = sim.now() - start;
    let needs = ms(staying as u64 - u64::from(burst));
    assert!(needs <= took + ms(3) && took <= needs + ms(lateness), "{took:?} instead of {needs:?}");
    assert!(log.polls.load(Ordering::SeqCst) <= 2 * CROWD);
    assert_eq!(rt.peak(), 1, "the waiters should share one timer");
    assert_eq!(limiter.stats().waiting, 0);
}

#[test]
#[ignore = "slow"]
fn many_waiters_share_one_timer() {
    let explore = || Explore::new().seeds(0..3).schedule(mtaio_sim::Schedule::Fifo);
    for burst in [1, 10, 100] {
        Sim::explore(explore(), move |rt| crowd(rt, burst, |_| false, 0));
        Sim::explore(explore(), move |rt| crowd(rt, burst, |number| number % 2 == 0, 0));
        // Timers that are up to 3 ms late delay only the last waiter.
        let late = explore().faults(mtaio_sim::Faults::new().late_timers(ms(3)));
        Sim::explore(late, move |rt| crowd(rt, burst, |number| number % 3 == 0, 3));
    }
}

/// Many callers in real time, on every runtime: all are served.
async fn all_waiters_are_admitted<R: Runtime>(rt: R) {
    let limiter = RateLimiter::new(&rt, per_second(5_000), 2).expect("valid burst");
    let tasks: Vec<_> = (0..50)
        .map(|number: u32| {
            let limiter = limiter.clone();
            rt.spawn(async move { limiter.acquire_many(1 + number % 2).await })
        })
        .collect();
    for (number, task) in tasks.into_iter().enumerate() {
        if number % 3 == 0 {
            drop(task);
        } else {
            task.await.expect("the task should finish").expect("should be admitted");
        }
    }
    // A dropped task ends soon, but not immediately.
    eventually(&rt, "nobody waits", || limiter.stats().waiting == 0).await;
}

/// No call overtakes a waiter, even if there are enough tokens for a lighter call.
async fn nobody_overtakes<R: Runtime>(rt: R) {
    let limiter = RateLimiter::new(&rt, per_second(10), 10).expect("valid burst");
    limiter.try_acquire_many(5).expect("should be admitted");
    let wakes = Wakes::new();
    let mut heavy = pin!(limiter.acquire_many(10));
    assert!(poll_with(heavy.as_mut(), &wakes).is_pending());
    assert!(limiter.try_acquire().is_err(), "a new caller should not overtake a waiter");
    let mut light = Box::pin(limiter.acquire());
    assert!(poll_with(light.as_mut(), &wakes).is_pending());
    assert_eq!(limiter.stats().waiting, 2);

    // A refund serves the first waiter immediately.
    limiter.refund(5);
    assert_eq!(wakes.count(), 1);
    assert!(poll_with(heavy.as_mut(), &wakes).is_ready());
    assert!(poll_with(light.as_mut(), &wakes).is_pending());
    drop(light);
    assert_eq!(limiter.stats().waiting, 0);
}

on_every_runtime!(
    seeds = 10;
    all_waiters_are_admitted,
);

mtaio_test::in_virtual_time!(
    seeds = 10;
    nobody_overtakes,
);

/// When a heavy waiter cancels, the tokens that it waited for serve the waiters behind it.
#[test]
fn a_cancelled_waiter_admits_the_next() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, per_second(10), 10);
        limiter.try_acquire_many(5).unwrap();
        let (heavy_wakes, wakes) = (Wakes::new(), Wakes::new());
        let mut heavy = Box::pin(limiter.acquire_many(10));
        assert!(poll_with(heavy.as_mut(), &heavy_wakes).is_pending());
        let mut light = pin!(limiter.acquire_many(3));
        assert!(poll_with(light.as_mut(), &wakes).is_pending());
        drop(heavy);
        assert_eq!((heavy_wakes.count(), wakes.count()), (0, 1));
        assert!(poll_with(light, &wakes).is_ready());
        assert_eq!(limiter.stats().available, 2);
    });
}

/// A waiter that is granted its token and never polled again delays nobody.
#[test]
fn a_woken_waiter_that_is_never_polled_blocks_no_others() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, per_second(1_000), 1);
        limiter.try_acquire().unwrap();
        let wakes = Wakes::new();
        let mut lazy: Vec<_> = (0..5).map(|_| Box::pin(limiter.acquire())).collect();
        for waits in &mut lazy {
            assert!(poll_with(waits.as_mut(), &wakes).is_pending());
        }
        limiter.acquire().await.unwrap();
        assert_eq!((rt.now(), wakes.count()), (at(6), 5));

        // They refund what they were granted, up to the burst.
        drop(lazy);
        assert_eq!(limiter.stats().available, 1);
    });
}

/// The next waiter gets the refunded token immediately, ahead of its turn.
#[test]
fn a_waiter_that_is_dropped_with_its_grant_admits_the_next() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, per_second(10), 1);
        limiter.try_acquire().unwrap();
        let (first_wakes, wakes) = (Wakes::new(), Wakes::new());
        let mut first = Box::pin(limiter.acquire());
        let mut next = pin!(limiter.acquire());
        assert!(poll_with(first.as_mut(), &first_wakes).is_pending());
        assert!(poll_with(next.as_mut(), &wakes).is_pending());
        rt.sleep(ms(100)).await;
        rt.run_until_stalled().await;
        assert_eq!((first_wakes.count(), wakes.count()), (1, 0));
        drop(first);
        assert_eq!((rt.now(), wakes.count()), (at(100), 1));
        assert!(poll_with(next, &wakes).is_ready());
    });
}

/// Only the last waker is woken.
#[test]
fn a_future_moves_between_tasks() {
    Sim::run(0, |rt| async move {
        let limiter = limiter(&rt, per_second(1_000), 1);
        limiter.try_acquire().unwrap();
        let (first, second) = (Wakes::new(), Wakes::new());
        let mut waits = pin!(limiter.acquire());
        assert!(poll_with(waits.as_mut(), &first).is_pending());
        assert!(poll_with(waits.as_mut(), &second).is_pending());
        rt.sleep(ms(1)).await;
        rt.run_until_stalled().await;
        assert_eq!((first.count(), second.count()), (0, 1));
        assert!(poll_with(waits, &first).is_ready());
    });
}

/// A timer may wake early, even while it is being set, and is then set again.
#[test]
fn a_timer_that_wakes_while_it_is_set_strands_no_waiter() {
    Sim::run(0, |rt| async move {
        let early = Early::new(&rt);
        let limiter = limiter(&early, per_second(10), 1);
        limiter.try_acquire().unwrap();
        early.is_hasty.store(true, Ordering::SeqCst);
        limiter.acquire().await.unwrap();
        assert_eq!(rt.now(), at(100));
    });
}

/// No timer stays registered when there are no waiters: the simulation would report it.
#[test]
fn no_timer_remains_without_waiters() {
    Sim::explore(Explore::new().seeds(0..20).faults(FAULTS), |rt| async move {
        let counting = TimerCounter::new(&Early::new(&rt));
        let limiter = limiter(&counting, per_second(1), 1);
        limiter.try_acquire().unwrap();
        let waits = rt.spawn({
            let limiter = limiter.clone();
            async move { limiter.acquire().await }
        });
        rt.run_until_stalled().await;
        assert_eq!(counting.live(), 1);
        drop(waits);
        rt.run_until_stalled().await;
        assert_eq!(counting.live(), 0);
        assert!(rt.now() < at(1_000));
    });
}
