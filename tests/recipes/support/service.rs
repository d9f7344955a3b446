//! A dependency that fails on demand.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::pending;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures::FutureExt;
use mtaio::{GiveUp, Instant, RetryAfter, Runtime, RuntimeExt};
use mtaio_tokio::StrictTokio;

/// A named service that a stand-in calls. Its state is per thread, so each test has its own.
#[derive(Clone, Copy)]
pub(crate) struct Service(pub(crate) &'static str);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// A transient error.
    Fail,
    /// A permanent error, as a `GiveUp`.
    Reject,
    /// A `RetryAfter` with this delay.
    Throttle(Duration),
    Hang,
    /// The call takes effect, and counts as succeeded, but its caller waits forever.
    LoseResponse,
    /// The call takes this long, and has no effect if its caller leaves first.
    Delay(Duration),
    /// The call takes effect after this long, even if its caller has left, as a write does.
    CommitAfter(Duration),
}

/// The limit of a healthy service. Further calls queue, and use it up even if their callers leave.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    pub(crate) concurrency: u32,
    pub(crate) latency: Duration,
}

impl Capacity {
    /// The time between two calls at full load.
    pub(crate) fn interval(self) -> Duration {
        self.latency / self.concurrency
    }
}

impl Service {
    /// Injects `fault` into the given calls, which are numbered from 1.
    pub(crate) fn inject(self, fault: Fault, calls: RangeInclusive<usize>) {
        self.with(|state| state.faults.push((calls, fault)));
    }

    /// Injects `fault` into every call until [`recover`](Self::recover).
    pub(crate) fn start_incident(self, fault: Fault) {
        self.inject(fault, 1..=usize::MAX);
    }

    /// Makes the next call hang.
    pub(crate) fn hang_once(self) {
        let next = self.with(|state| state.called.len()) + 1;
        self.inject(Fault::Hang, next..=next);
    }

    /// Injects `fault` into every call with one of these arguments, even after a recovery.
    pub(crate) fn poison(self, fault: Fault, arguments: impl IntoIterator<Item = u64>) {
        self.with(|state| state.poisoned.extend(arguments.into_iter().map(|item| (item, fault))));
    }

    /// Limits the calls that have no fault. By default, they all succeed immediately.
    pub(crate) fn set_capacity(self, capacity: Capacity) {
        self.with(|state| {
            state.latency = capacity.latency;
            state.busy_until = vec![Instant::ZERO; capacity.concurrency as usize];
        });
    }

    /// Ends all incidents and injected faults. A call that already hangs never returns.
    pub(crate) fn recover(self) {
        self.with(|state| state.faults.clear());
    }

    /// Forgets its faults, its capacity and its calls.
    pub(crate) fn reset(self) {
        self.with(|state| *state = State::default());
    }

    /// Makes a call on tokio.
    pub(crate) async fn call(self, argument: u64) -> anyhow::Result<()> {
        self.call_on(&StrictTokio, argument).await
    }

    pub(crate) async fn call_on(self, rt: &impl Runtime, argument: u64) -> anyhow::Result<()> {
        self.write_on(rt, argument, Box::new(|| ())).await
    }

    /// Makes a call on tokio, and runs `effect` when it takes effect.
    pub(crate) async fn write(
        self,
        argument: u64,
        effect: impl FnOnce() + Send + 'static,
    ) -> anyhow::Result<()> {
        self.write_on(&StrictTokio, argument, Box::new(effect)).await
    }

    pub(crate) async fn write_on(
        self,
        rt: &impl Runtime,
        argument: u64,
        effect: Box<dyn FnOnce() + Send>,
    ) -> anyhow::Result<()> {
        let commit = move || {
            self.with(|state| state.succeeded.push(argument));
            effect();
        };
        let fault = self.with(|state| {
            state.called.push(argument);
            let mut newest_first = state.faults.iter().rev();
            let found = newest_first.find(|(calls, _)| calls.contains(&state.called.len()));
            found.map(|(_, fault)| fault).or(state.poisoned.get(&argument)).copied()
        });

        let name = self.0;
        match fault {
            Some(Fault::Fail) => anyhow::bail!("{name} is down"),
            Some(Fault::Reject) => anyhow::bail!(GiveUp::new(format!("{name} rejects the call"))),
            Some(Fault::Throttle(delay)) => {
                anyhow::bail!(RetryAfter::new(delay, format!("{name} is busy")))
            }
            Some(Fault::Hang) => pending().await,
            Some(Fault::Delay(delay)) => rt.sleep(delay).await,
            Some(Fault::CommitAfter(delay)) => {
                let server = rt.spawn_isolated(rt.sleep(delay).map(|()| commit()));
                return Ok(server.detach_on_drop().await?);
            }
            Some(Fault::LoseResponse) => {}
            None => {
                if let Some(end) = self.with(|state| state.enqueue(rt)) {
                    rt.sleep_until(end).await;
                }
            }
        }
        commit();

        if matches!(fault, Some(Fault::LoseResponse)) {
            pending::<()>().await;
        }
        Ok(())
    }

    /// The arguments of all calls, in the order in which they began.
    pub(crate) fn called(self) -> Vec<u64> {
        self.with(|state| state.called.clone())
    }

    /// The arguments of the calls that have succeeded, in the order in which they ended.
    pub(crate) fn succeeded(self) -> Vec<u64> {
        self.with(|state| state.succeeded.clone())
    }

    fn with<T>(self, f: impl FnOnce(&mut State) -> T) -> T {
        thread_local!(static STATES: RefCell<BTreeMap<&'static str, State>> = RefCell::default());
        STATES.with_borrow_mut(|states| f(states.entry(self.0).or_default()))
    }
}

#[derive(Default)]
struct State {
    faults: Vec<(RangeInclusive<usize>, Fault)>,
    poisoned: BTreeMap<u64, Fault>,
    called: Vec<u64>,
    succeeded: Vec<u64>,
    latency: Duration,
    /// One entry for each concurrent call of its [`Capacity`], if it has one.
    busy_until: Vec<Instant>,
}

impl State {
    /// Returns when a new call ends, unless the capacity is unlimited.
    fn enqueue(&mut self, rt: &impl Runtime) -> Option<Instant> {
        let slot = self.busy_until.iter_mut().min()?;
        *slot = rt.now().max(*slot) + self.latency;
        Some(*slot)
    }
}
