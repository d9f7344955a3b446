//! Wakeups that get lost.

use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, ThreadId};

use mtaio_runtime::{DynRuntime, Instant, Runtime, TaskName};

use super::{BoxFuture, BoxSleep, CustomSleep, Fault, found, stuck_on_tokio};

/// Polls a future once. It knows whether the future was woken during that poll, and can lose some
/// wakeups.
pub(super) struct Watched {
    poll: Arc<ThisPoll>,
    lost: LostWakes,
}

struct ThisPoll {
    task: Waker,
    thread: ThreadId,
    is_over: AtomicBool,
    was_woken: AtomicBool,
}

/// The wakeups that get lost.
#[derive(Clone, Copy, PartialEq)]
enum LostWakes {
    Never,
    WhilePolled,
    BetweenPolls,
    ToOtherThreads,
}

struct WatchedWaker(Arc<ThisPoll>, LostWakes);

impl Wake for WatchedWaker {
    fn wake(self: Arc<Self>) {
        let Self(poll, lost) = &*self;
        let polled = !poll.is_over.load(Ordering::SeqCst);
        if polled {
            poll.was_woken.store(true, Ordering::SeqCst);
        }
        let is_lost = match lost {
            LostWakes::Never => false,
            LostWakes::WhilePolled => polled,
            LostWakes::BetweenPolls => !polled,
            LostWakes::ToOtherThreads => poll.thread != thread::current().id(),
        };
        if !is_lost {
            poll.task.wake_by_ref();
        }
    }
}

impl Watched {
    pub(super) fn new(task: &Waker) -> Self {
        Self::losing(task, LostWakes::Never)
    }

    fn losing(task: &Waker, lost: LostWakes) -> Self {
        let poll = ThisPoll {
            task: task.clone(),
            thread: thread::current().id(),
            is_over: AtomicBool::new(false),
            was_woken: AtomicBool::new(false),
        };
        Self { poll: Arc::new(poll), lost }
    }

    pub(super) fn poll(&self, future: &mut BoxFuture) -> Poll<()> {
        let waker = Waker::from(Arc::new(WatchedWaker(Arc::clone(&self.poll), self.lost)));
        let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
        self.poll.is_over.store(true, Ordering::SeqCst);
        polled
    }

    pub(super) fn was_woken(&self) -> bool {
        self.poll.was_woken.load(Ordering::SeqCst)
    }
}

impl Fault for LostWakes {
    fn spawn_detached(&self, rt: &DynRuntime, name: TaskName, mut future: BoxFuture) {
        let lost = *self;
        let task = poll_fn(move |cx| Watched::losing(cx.waker(), lost).poll(&mut future));
        rt.spawn_detached(name, task);
    }
}

#[test]
fn wakes_are_lost_during_the_poll() {
    found(LostWakes::WhilePolled, "wakers_work_during_the_poll", "deadlock");
}

#[test]
fn wakes_are_lost_between_polls() {
    found(
        LostWakes::BetweenPolls,
        "wakers_woken_all_at_once",
        "the task ends after its last wakeup",
    );
    found(LostWakes::BetweenPolls, "wakers_work_between_tasks", "that wake each other end");
}

#[test]
fn wakes_of_other_threads_are_lost() {
    let check = "wakers_work_on_foreign_threads";
    found(LostWakes::ToOtherThreads, check, "the task that another thread woke ends");
    stuck_on_tokio(LostWakes::ToOtherThreads, check);
}

thread_local! {
    /// The waker that the runtime's own timers use.
    static TASK: RefCell<Option<Waker>> = const { RefCell::new(None) };
}

/// Polls a task only when one of the task's own timers fires. A dropped task therefore runs on,
/// because the wakeup of the abort gets lost.
struct DetachesOnDrop;

impl Fault for DetachesOnDrop {
    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        CustomSleep::new(rt.sleep_until(deadline))
            .polled(|sleep, cx| {
                let task = TASK.with_borrow(Clone::clone);
                let waker = task.as_ref().unwrap_or_else(|| cx.waker());
                sleep.as_mut().poll(&mut Context::from_waker(waker))
            })
            .boxed()
    }

    fn spawn_detached(&self, rt: &DynRuntime, name: TaskName, mut future: BoxFuture) {
        let task = poll_fn(move |cx| {
            TASK.set(Some(cx.waker().clone()));
            let polled = Watched::losing(cx.waker(), LostWakes::BetweenPolls).poll(&mut future);
            TASK.take();
            polled
        });
        rt.spawn_detached(name, task);
    }
}

#[test]
fn a_task_that_is_detached_when_it_is_dropped() {
    found(DetachesOnDrop, "cancel_by_drop", "the future is dropped");
    found(DetachesOnDrop, "cancel_by_drop_in_a_sleep", "the future is dropped");
    found(DetachesOnDrop, "cancel_by_drop_reaches_children", "the inner future is dropped");
    found(DetachesOnDrop, "cancel_by_abort_after_detach", "the future is dropped");
    stuck_on_tokio(DetachesOnDrop, "cancel_by_drop_in_a_sleep");
    // The timers work, so the fault is not simply that all wakeups get lost.
    let host = super::InSim(Arc::new(DetachesOnDrop));
    mtaio_runtime::conformance::Suite::new().only("sleep_by").only("cancel_not_by").verify(host);
}

/// Sets a flag when a task is woken, and never clears it.
struct WakesOnce;

struct OnceWaker {
    task: Mutex<Option<Waker>>,
    noted: AtomicBool,
}

impl Wake for OnceWaker {
    fn wake(self: Arc<Self>) {
        if !self.noted.swap(true, Ordering::SeqCst) {
            let task = self.task.lock().expect("the lock should not be poisoned").clone();
            task.expect("the task should have been polled").wake();
        }
    }
}

impl Fault for WakesOnce {
    fn spawn_detached(&self, rt: &DynRuntime, name: TaskName, mut future: BoxFuture) {
        let once = Arc::new(OnceWaker { task: Mutex::new(None), noted: AtomicBool::new(false) });
        let task = poll_fn(move |cx| {
            *once.task.lock().expect("the lock should not be poisoned") = Some(cx.waker().clone());
            let waker = Waker::from(Arc::clone(&once));
            future.as_mut().poll(&mut Context::from_waker(&waker))
        });
        rt.spawn_detached(name, task);
    }
}

#[test]
fn a_task_that_is_woken_once_only() {
    found(WakesOnce, "wakers_work_between_tasks", "that wake each other end");
    found(WakesOnce, "wakers_work_during_the_poll", "deadlock");
}

/// Its wakers own the future instead of a reference to the task.
struct KeptByItsWakers;

struct Keeper {
    future: Mutex<BoxFuture>,
    task: Mutex<Option<Waker>>,
}

impl Wake for Keeper {
    fn wake(self: Arc<Self>) {
        let task = self.task.lock().expect("the lock should not be poisoned").clone();
        task.expect("the task should have been polled").wake();
    }
}

impl Fault for KeptByItsWakers {
    fn spawn_detached(&self, rt: &DynRuntime, name: TaskName, future: BoxFuture) {
        let keeper = Keeper { future: Mutex::new(future), task: Mutex::new(None) };
        let keeper = Arc::new(keeper);
        let task = poll_fn(move |cx| {
            *keeper.task.lock().expect("the lock should not be poisoned") =
                Some(cx.waker().clone());
            let waker = Waker::from(Arc::clone(&keeper));
            let mut future = keeper.future.lock().expect("the lock should not be poisoned");
            future.as_mut().poll(&mut Context::from_waker(&waker))
        });
        rt.spawn_detached(name, task);
    }
}

#[test]
fn a_future_that_its_wakers_keep() {
    let complaint = "an ended future is dropped although its waker exists";
    found(KeptByItsWakers, "wakers_outlive_their_future", complaint);
}
