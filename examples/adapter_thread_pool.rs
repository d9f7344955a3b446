//! An adapter for another runtime: the `futures` thread pool, with a small timer. The conformance
//! suite checks that it meets the [`Runtime`] contract.
//!
//! ```text
//! cargo run --example adapter_thread_pool
//! ```
//!
//! It prints the suite's report, and exits with an error if a check fails.

#![allow(clippy::disallowed_methods)] // An adapter is where the clock and the entropy come from.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, SystemTime};
use std::{mem, thread};

use futures::FutureExt;
use futures::executor::{ThreadPool, block_on};
use mtaio::{Instant, Runtime, TaskName};
use mtaio_runtime::conformance::{Capability, Host, Suite};
use mtaio_runtime::{Detached, Sleep};
use parking_lot::{Condvar, Mutex};

#[derive(Clone)]
struct Pool(ThreadPool);

impl Runtime for Pool {
    type Sleep = PoolSleep;

    fn now(&self) -> Instant {
        Instant::from_std(std::time::Instant::now())
    }
    fn wall_clock(&self) -> SystemTime {
        SystemTime::now()
    }
    fn entropy(&self) -> u64 {
        RandomState::new().hash_one(())
    }
    fn id_entropy(&self) -> u64 {
        RandomState::new().hash_one(SystemTime::now())
    }
    fn sleep_until(&self, deadline: Instant) -> PoolSleep {
        PoolSleep { rt: self.clone(), deadline, id: self.entropy() }
    }
    fn spawn_detached<F: Future<Output = ()> + Send + 'static>(&self, _: TaskName, future: F) {
        // A panic would kill one of the pool's threads.
        let contained = AssertUnwindSafe(future).catch_unwind().map(drop);
        self.0.spawn_ok(Detached::new(contained));
    }
    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        thread::spawn(move || catch_unwind(AssertUnwindSafe(job)));
    }
}

/// The wakers of all sleeping tasks, ordered by deadline. A single thread wakes them.
static SLEEPERS: LazyLock<Mutex<BTreeMap<(Instant, u64), Waker>>> = LazyLock::new(|| {
    thread::spawn(wake_sleepers);
    Mutex::default()
});
static CHANGED: Condvar = Condvar::new();

fn wake_sleepers() {
    loop {
        let mut sleepers = SLEEPERS.lock();
        let now = Instant::from_std(std::time::Instant::now());
        let later = sleepers.split_off(&(now, u64::MAX));
        let due = mem::replace(&mut *sleepers, later);
        if due.is_empty() {
            let next = sleepers.keys().next().map(|(deadline, _)| *deadline - now);
            CHANGED.wait_for(&mut sleepers, next.unwrap_or(Duration::from_hours(1)));
        }
        // A waker is user code, so call it without the lock and catch its panics.
        drop(sleepers);
        due.into_values().for_each(|waker| drop(catch_unwind(AssertUnwindSafe(|| waker.wake()))));
    }
}

struct PoolSleep {
    rt: Pool,
    deadline: Instant,
    id: u64,
}

impl Future for PoolSleep {
    type Output = ();
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.rt.now() >= self.deadline {
            return Poll::Ready(());
        }
        let waker = cx.waker().clone();
        let _replaced = SLEEPERS.lock().insert((self.deadline, self.id), waker);
        CHANGED.notify_one();
        Poll::Pending
    }
}

impl Sleep for PoolSleep {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        // The task may not poll again, so its waker moves to the new deadline.
        let mut sleepers = SLEEPERS.lock();
        if let Some(waker) = sleepers.remove(&(self.deadline, self.id)) {
            sleepers.insert((deadline, self.id), waker);
            CHANGED.notify_one();
        }
        self.deadline = deadline;
    }
}

impl Drop for PoolSleep {
    fn drop(&mut self) {
        let _gone = SLEEPERS.lock().remove(&(self.deadline, self.id));
    }
}

struct PoolHost;

impl Host for PoolHost {
    type Runtime = Pool;

    fn run<F: Future>(&self, body: impl FnOnce(Pool) -> F) -> F::Output {
        let pool = ThreadPool::builder().pool_size(2).create();
        block_on(body(Pool(pool.unwrap_or_else(|error| panic!("cannot start threads: {error}")))))
    }
    fn lacks(&self, capability: Capability) -> Option<&'static str> {
        (capability == Capability::Shutdown).then_some("its tasks keep the pool alive")
    }
}

fn main() -> ExitCode {
    let report = Suite::new().run(PoolHost);
    print!("{report}");
    ExitCode::from(u8::from(report.failed().count() > 0))
}

#[test]
fn the_adapter_conforms() {
    assert_eq!(main(), ExitCode::SUCCESS);
}
