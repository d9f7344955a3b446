//! The task that checks on the first waiter while others wait behind it.

use std::future::poll_fn;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use futures_util::future::{Either, select};
use mtaio_runtime::{Runtime, TaskName};

use super::Queue;
use super::state::Watch;

const TASK: TaskName = TaskName::new("mtaio-redis waiters");

pub(super) fn spawn(queue: &Arc<Queue>) {
    let watcher = Watcher { queue: Arc::clone(queue), has_ended: false };
    queue.rt.spawn_detached(TASK, watcher.run());
}

struct Watcher {
    queue: Arc<Queue>,
    /// Whether the task returned normally. A successor may already be running.
    has_ended: bool,
}

impl Watcher {
    async fn run(mut self) {
        while !self.has_ended {
            let has_ticked = self.next_tick().await;
            self.check(has_ticked);
        }
    }

    /// Waits for a tick. Returns `false` as soon as the contention ends, to leave no timer behind.
    async fn next_tick(&self) -> bool {
        self.wait_while(Watch::Parked).await;

        let now = self.queue.rt.now();
        let time = self.queue.state.lock().schedule_tick(now);
        let tick = pin!(self.queue.rt.sleep_until(time));
        matches!(select(self.wait_while(Watch::Ticking), tick).await, Either::Right(_))
    }

    fn wait_while(&self, watch: Watch) -> impl Future<Output = ()> + Unpin {
        poll_fn(move |cx| {
            let mut waker = Some(cx.waker().clone());
            let mut state = self.queue.state.lock();
            if state.watch != watch || !state.is_contended() {
                return Poll::Ready(());
            }

            mem::swap(&mut state.watcher, &mut waker);
            Poll::Pending
        })
    }

    fn check(&mut self, has_ticked: bool) {
        let now = self.queue.rt.now();

        let mut state = self.queue.state.lock();
        let _own_waker = state.watcher.take();
        let wakers = if has_ticked { state.tick(now) } else { Vec::new() };
        if !state.is_contended() {
            state.watch = Watch::Ended;
        }
        self.has_ended = state.watch == Watch::Ended;
        drop(state);

        for waker in wakers {
            // One waker's panic must not cost the other waiters their wakeup.
            let _contained = catch_unwind(AssertUnwindSafe(|| waker.wake()));
        }
    }
}

impl Drop for Watcher {
    /// Handles the runtime dropping the task. The next waiter that is polled spawns a new one.
    fn drop(&mut self) {
        if self.has_ended {
            return;
        }

        let mut state = self.queue.state.lock();
        state.watch = Watch::Lost;
        let _own_waker = state.watcher.take();
        drop(state);
    }
}
