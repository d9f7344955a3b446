use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Wake};
use std::time::{Duration, SystemTime};

use mtaio::{Instant, Runtime, Sleep, TaskName};
use shuttle::sync::Mutex;
use shuttle::thread;

use crate::signal::Signal;
use crate::threads::block_on;

pub const MS: Duration = Duration::from_millis(1);

/// A timeout that never fires.
pub const NEVER: Duration = Duration::from_hours(1);

/// Longer timers never fire, so that a timeout can't hide a lost wake-up.
const MAX_TIMER: Duration = Duration::from_secs(2);

/// A runtime in which each task and each timer is a shuttle thread.
///
/// Time is virtual. A timer fires whenever its thread is scheduled, and moves the clock forward.
#[derive(Clone)]
pub struct Rt {
    shared: Arc<Shared>,
    has_system_timers: bool,
}

#[derive(Default)]
struct Shared {
    nanos: AtomicU64,
    /// Timers can't fire while this is locked.
    clock: Mutex<()>,
    entropy: AtomicU64,
}

impl Rt {
    pub(crate) fn new() -> Self {
        Self { shared: Arc::default(), has_system_timers: false }
    }

    /// Returns a handle that claims to use the system's clock, so that long timeouts share an alarm.
    pub fn with_system_timers(self) -> Self {
        Self { has_system_timers: true, ..self }
    }

    /// Keeps timers from firing until the guard is dropped.
    pub fn freeze_clock(&self) -> impl Sized {
        self.shared.clock.lock().unwrap()
    }

    /// Returns the time since the scenario started.
    pub fn elapsed(&self) -> Duration {
        self.now() - Instant::ZERO
    }

    fn start_timer(&self, at: Instant) -> Arc<Signal> {
        let fired = Arc::new(Signal::default());
        if at - self.now() > MAX_TIMER {
            return fired;
        }

        let shared = Arc::clone(&self.shared);
        let timer = Arc::downgrade(&fired);
        thread::spawn(move || {
            let clock = shared.clock.lock().unwrap();
            // A dropped timer doesn't move the clock.
            let Some(fired) = timer.upgrade() else { return };
            shared.nanos.fetch_max(at.as_nanos(), Ordering::SeqCst);
            drop(clock);
            fired.wake();
        });
        fired
    }
}

impl Runtime for Rt {
    type Sleep = Timer;

    fn now(&self) -> Instant {
        Instant::from_nanos(self.shared.nanos.load(Ordering::SeqCst))
    }

    fn wall_clock(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 30) + self.elapsed()
    }

    fn entropy(&self) -> u64 {
        let draw = self.shared.entropy.fetch_add(1, Ordering::SeqCst) + 1;
        draw.wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    fn id_entropy(&self) -> u64 {
        self.entropy()
    }

    fn sleep_until(&self, at: Instant) -> Timer {
        Timer { rt: self.clone(), at, fired: None }
    }

    fn spawn_detached<F: Future<Output = ()> + Send + 'static>(&self, _: TaskName, future: F) {
        thread::spawn(|| block_on(future));
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        thread::spawn(job);
    }

    fn system_timer_id(&self) -> Option<u64> {
        self.has_system_timers.then_some(0)
    }
}

pub struct Timer {
    rt: Rt,
    at: Instant,
    /// Set by the first poll.
    fired: Option<Arc<Signal>>,
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { rt, at, fired } = self.get_mut();
        if rt.now() >= *at {
            return Poll::Ready(());
        }
        fired.get_or_insert_with(|| rt.start_timer(*at)).poll(cx)
    }
}

impl Sleep for Timer {
    fn reset(mut self: Pin<&mut Self>, at: Instant) {
        self.at = at;
        // The next poll starts a new timer.
        if let Some(old) = self.fired.take() {
            old.wake();
        }
    }
}
