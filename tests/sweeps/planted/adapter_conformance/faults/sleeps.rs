//! Timers that wake the wrong task, at the wrong time, or not at all.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Instant, Runtime, TaskName};

use super::wakers::Watched;
use super::{BoxFuture, BoxSleep, CustomSleep, Fault, found, found_inside, stuck_on_tokio};

/// Keeps the waker of the first poll.
struct StaleWaker;

impl Fault for StaleWaker {
    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        let mut first = None::<Waker>;
        CustomSleep::new(rt.sleep_until(deadline))
            .polled(move |sleep, cx| {
                let first = first.get_or_insert_with(|| cx.waker().clone());
                sleep.as_mut().poll(&mut Context::from_waker(first))
            })
            .boxed()
    }
}

#[test]
fn a_stale_waker() {
    found(StaleWaker, "sleep_wakes_the_last_waker", "the waker of the last poll is woken");
    found(StaleWaker, "sleep_moves_between_tasks", "the last task is woken");
    found(StaleWaker, "sleep_moves_between_threads", "the task that polled last is woken");
    found(StaleWaker, "reset_and_moved_to_another_task", "the other task is woken");
    stuck_on_tokio(StaleWaker, "sleep_moves_between_tasks");
}

/// Wakes every waker that ever polled.
struct WakesThemAll;

impl Fault for WakesThemAll {
    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        let inside = rt.clone();
        CustomSleep::new(rt.sleep_until(deadline))
            .polled(move |sleep, cx| {
                if sleep.as_mut().poll(cx).is_ready() {
                    return Poll::Ready(());
                }
                let (timer, waker) = (inside.sleep_until(deadline), cx.waker().clone());
                inside.spawn_detached(TaskName::new("timer"), async move {
                    timer.await;
                    waker.wake();
                });
                Poll::Pending
            })
            .boxed()
    }
}

#[test]
fn wakers_of_earlier_polls_that_are_woken_too() {
    found(WakesThemAll, "sleep_wakes_the_last_waker", "the waker of an earlier poll was woken");
    found(WakesThemAll, "sleep_that_is_dropped_is_gone", "woke its waker");
}

/// Rounds deadlines down to whole milliseconds.
struct RoundsDown;

impl Fault for RoundsDown {
    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        rt.sleep_until(Instant::from_nanos(deadline.as_nanos() / 1_000_000 * 1_000_000))
    }
}

#[test]
fn sleeps_that_are_early() {
    found(RoundsDown, "sleep_is_never_early", "a sleep of 1µs took 0ns");
    found_inside(RoundsDown, "sleep_is_never_early", "a sleep of 1µs took 0ns");
    found(RoundsDown, "clock_agrees_with_the_timers", "early");
    found(RoundsDown, "sleep_by_the_thousand", "one of the sleeps ended early");
}

/// Puts every second timer on a wheel that ticks only ten times a second.
#[derive(Default)]
struct TwoWheels(AtomicU64);

impl Fault for TwoWheels {
    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        const TURN: u64 = 100_000_000;
        match self.0.fetch_add(1, Ordering::Relaxed) % 2 {
            0 => rt.sleep_until(deadline),
            _ => rt.sleep_until(Instant::from_nanos(deadline.as_nanos().div_ceil(TURN) * TURN)),
        }
    }
}

#[test]
fn sleeps_that_end_out_of_order() {
    found(TwoWheels::default(), "sleep_ends_in_order", "ended before the earlier sleep");
}

/// Counts milliseconds in 32 bits.
struct Overflows;

impl Fault for Overflows {
    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        let wait = deadline - rt.now();
        #[allow(clippy::cast_possible_truncation, reason = "this is the fault")]
        let millis = wait.as_millis() as u32;
        rt.sleep_until(deadline.min(rt.now() + Duration::from_millis(u64::from(millis) + 1)))
    }
}

#[test]
fn a_distant_deadline_that_overflows() {
    found(Overflows, "sleep_far_into_the_future", "endless sleep");
}

/// Creates no timer for a deadline in the past.
struct NothingForThePast;

impl Fault for NothingForThePast {
    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        rt.sleep_until(if deadline > rt.now() { deadline } else { Instant::MAX })
    }
}

#[test]
fn sleeps_until_the_past_that_never_end() {
    found(NothingForThePast, "sleep_of_nothing_is_soon_over", "deadlock");
    found(NothingForThePast, "sleep_until_long_ago_is_over_at_once", "is pending");
    found_inside(NothingForThePast, "sleep_of_nothing_is_soon_over", "it hangs: no end within 10s");
}

/// Starts to count at the first poll.
struct LazyStart;

impl Fault for LazyStart {
    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        let (inside, mut wait) = (rt.clone(), Some(deadline - rt.now()));
        CustomSleep::new(rt.sleep_until(Instant::MAX))
            .polled(move |sleep, cx| {
                if let Some(wait) = wait.take() {
                    sleep.as_mut().reset(inside.now() + wait);
                }
                sleep.as_mut().poll(cx)
            })
            .boxed()
    }
}

#[test]
fn sleeps_that_begin_with_their_first_poll() {
    found(LazyStart, "sleep_begins_when_it_is_made", "after its creation");
}

/// Ignores some resets.
enum ResetIgnored {
    Always,
    ToEarlier,
    ToLater,
    AfterReady,
}

impl Fault for ResetIgnored {
    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        let odd = CustomSleep::new(rt.sleep_until(deadline));
        let mut present = deadline;
        match self {
            Self::Always => odd.resets(|_, _| {}).boxed(),
            Self::ToEarlier => odd
                .resets(move |sleep, deadline| {
                    present = present.max(deadline);
                    sleep.as_mut().reset(present);
                })
                .boxed(),
            Self::ToLater => odd
                .resets(move |sleep, deadline| {
                    present = present.min(deadline);
                    sleep.as_mut().reset(present);
                })
                .boxed(),
            Self::AfterReady => {
                let mut ready = false;
                odd.polled(move |sleep, cx| {
                    if !ready && sleep.as_mut().poll(cx).is_pending() {
                        return Poll::Pending;
                    }
                    ready = true;
                    Poll::Ready(())
                })
                .boxed()
            }
        }
    }
}

#[test]
fn resets_that_are_ignored() {
    found(ResetIgnored::Always, "reset_before_the_first_poll", "took 3600s");
    found(ResetIgnored::Always, "reset_many_times", "late");
}

#[test]
fn resets_to_earlier_that_are_ignored() {
    found(ResetIgnored::ToEarlier, "reset_to_earlier", "took 3600s");
    found(ResetIgnored::ToEarlier, "reset_to_the_past", "reset to the past took");
}

#[test]
fn resets_to_later_that_are_ignored() {
    found(ResetIgnored::ToLater, "reset_to_later", "early");
    found(ResetIgnored::ToLater, "reset_to_later_when_time_is_up", "early");
    found(ResetIgnored::ToLater, "reset_to_never_and_back", "was reached");
}

#[test]
fn resets_of_an_ended_sleep_that_are_ignored() {
    found(ResetIgnored::AfterReady, "reset_after_it_was_ready", "early after reset 1");
}

/// Runs timers only while no task can run, like a browser, which runs all microtasks first.
#[derive(Default)]
struct StarvesTimers {
    /// When a task last woke itself, in nanoseconds.
    busy: Arc<AtomicU64>,
}

impl Fault for StarvesTimers {
    fn spawn_detached(&self, rt: &DynRuntime, name: TaskName, mut future: BoxFuture) {
        let clock = rt.clone();
        let busy = Arc::clone(&self.busy);
        let noting = poll_fn(move |cx| {
            let watched = Watched::new(cx.waker());
            let polled = watched.poll(&mut future);
            if watched.was_woken() {
                busy.store(clock.now().as_nanos(), Ordering::Relaxed);
            }
            polled
        });
        rt.spawn_detached(name, noting);
    }

    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        let clock = rt.clone();
        let busy = Arc::clone(&self.busy);
        let polled = move |sleep: &mut BoxSleep, cx: &mut Context<'_>| loop {
            ready!(sleep.as_mut().poll(cx));
            // A thread that is preempted must not look idle, so this takes longer than the check waits.
            let busy_at = busy.load(Ordering::Relaxed);
            if busy_at == 0 || clock.now().as_nanos().saturating_sub(busy_at) > 1_000_000_000 {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(clock.now() + Duration::from_millis(2));
        };
        CustomSleep::new(rt.sleep_until(deadline)).polled(polled).boxed()
    }
}

#[test]
fn timers_that_wait_until_no_task_can_run() {
    stuck_on_tokio(StarvesTimers::default(), "sleep_ends_beside_a_busy_task");
}
