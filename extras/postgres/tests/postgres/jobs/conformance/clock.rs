//! A clock that the test suite shares with the server, and that jumps instead of waiting.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, pending};
use mtaio::{Runtime, RuntimeExt};
use mtaio_postgres::Schema;
use mtaio_postgres::driver::{Param, Pool};
use mtaio_runtime::{DynRuntime, Instant, Sleep, TaskName};

use super::execute;
use crate::server::Server;

/// Replaces the server's clock with a sequence, which every transaction sees at any isolation level. It ticks on each read,
/// since a real clock doesn't stand still either. That adds up to less than the suite allows for rounding.
const INSTALL: &str = "
    create sequence mtaio.test_clock start {start};
    create or replace function mtaio.now_micros() returns bigint language sql as $$ select nextval('mtaio.test_clock') $$";

/// The time at which the clock starts, in microseconds since 1970.
const START: u64 = 1_800_000_000_000_000;

/// The suite races some calls against a timer of up to this length, and crashes the store if the timer wins.
const MAX_RACE: Duration = Duration::from_millis(1);

/// Only one in this many races has a real timer, because the new session after a crash costs as much as dozens of calls.
const RACES_PER_TIMER: u64 = 8;

/// A runtime on which calls take no time, so the model knows exactly which leases and delays are over.
pub(super) struct TestClock<P>(Arc<Shared<P>>);

struct Shared<P> {
    rt: DynRuntime,
    pool: P,
    /// The statement that sets the server's clock.
    set_time: String,
    micros: AtomicU64,
    has_interrupted: AtomicBool,
}

impl<P: Pool> TestClock<P> {
    /// Puts a migrated schema on a new clock, which uses `pool` to set the server's time.
    pub(super) fn install(rt: &impl Runtime, server: &Server, schema: &Schema, pool: P) -> Self {
        let sql = INSTALL.replace("{start}", &START.to_string());
        server.sql(&sql.replace("mtaio.", &format!("{}.", schema.name())));
        Self(Arc::new(Shared {
            rt: DynRuntime::new(rt),
            pool,
            set_time: format!("select null::bytea from setval('{}.test_clock', $1)", schema.name()),
            micros: AtomicU64::new(START),
            has_interrupted: AtomicBool::new(false),
        }))
    }

    /// Returns whether a timer has interrupted a call since the last time that this was asked.
    pub(super) fn take_interruption(&self) -> bool {
        self.0.has_interrupted.swap(false, Ordering::Relaxed)
    }

    async fn race(self, duration: Duration) {
        if !self.entropy().is_multiple_of(RACES_PER_TIMER) {
            return pending().await;
        }
        self.0.rt.sleep(duration).await;
        self.0.has_interrupted.store(true, Ordering::Relaxed);
    }

    async fn jump_to(self, time: Instant) {
        let micros = time.as_nanos().div_ceil(1_000);
        execute(&self.0.pool, &self.0.set_time, &[Param::Int(Some(micros as i64))]).await;
        self.0.micros.store(micros, Ordering::Relaxed);
    }
}

impl<P> Clone for TestClock<P> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<P: Pool> Runtime for TestClock<P> {
    type Sleep = TestSleep;

    fn now(&self) -> Instant {
        Instant::from_nanos(self.0.micros.load(Ordering::Relaxed) * 1_000)
    }

    fn wall_clock(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_nanos(self.now().as_nanos())
    }

    fn entropy(&self) -> u64 {
        self.0.rt.entropy()
    }

    fn id_entropy(&self) -> u64 {
        self.0.rt.id_entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> TestSleep {
        let duration = deadline.saturating_duration_since(self.now());
        TestSleep(if duration <= MAX_RACE {
            self.clone().race(duration).boxed()
        } else {
            self.clone().jump_to(deadline).boxed()
        })
    }

    fn spawn_detached<F>(&self, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.rt.spawn_detached(name, future);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.0.rt.spawn_blocking(job);
    }
}

pub(super) struct TestSleep(BoxFuture<'static, ()>);

impl Future for TestSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.poll_unpin(cx)
    }
}

impl Sleep for TestSleep {
    fn reset(self: Pin<&mut Self>, _: Instant) {
        unreachable!("the random calls reset no timer");
    }
}
