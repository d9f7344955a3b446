//! The runtime of a program, which also carries its choices and its history.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use futures_util::future::{Either, LocalBoxFuture, select};
use mtaio::{Instant, Runtime, RuntimeExt, TaskName};
use mtaio_sim::{Diagnosis, Explore, Schedule, Sim};
use parking_lot::{Mutex, MutexGuard};

use crate::choices::Choices;
use crate::history::History;
use crate::leaks::Leaks;

/// A program that runs for longer is logged as `stuck`.
const MAX_DURATION: Duration = Duration::from_secs(600);
/// How long background work is recorded after a program has ended.
const GRACE_PERIOD: Duration = Duration::from_secs(20);

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;
pub(crate) type Program = fn(World) -> LocalBoxFuture<'static, Result<(), Error>>;

#[derive(Clone)]
pub(crate) struct World {
    sim: Sim,
    shared: Arc<Shared>,
}

struct Shared {
    choices: Choices,
    history: Mutex<History>,
    attempts: Mutex<BTreeMap<(String, u64), u32>>,
    leaks: Leaks,
}

impl World {
    /// Runs one program, and returns its choices and its history.
    pub(crate) fn record(choices: Choices, program: Program) -> String {
        let shared = Arc::new(Shared {
            choices,
            history: Mutex::default(),
            attempts: Mutex::default(),
            leaks: Leaks::default(),
        });
        // Under a random schedule, one more task anywhere would reorder everything after it.
        let explore =
            Explore::new().schedule(Schedule::Fifo).allow_stale_wakers().allow_unobserved_panics();

        let ran = explore.run_seed(shared.choices.seed, async |sim| {
            let w = Self { sim, shared: Arc::clone(&shared) };
            match w.give_up_after(MAX_DURATION, program(w.clone())).await {
                Some(Ok(())) => w.log("end", ""),
                Some(Err(error)) => w.log("invalid", error),
                None => w.log("stuck", ""),
            }

            w.sim.run_until_stalled().await;
            w.leaks().end_program();
            w.sleep(GRACE_PERIOD).await;
        });

        let mut text = format!("{}\n{}", shared.choices, shared.history.lock());
        text += &shared.leaks.report(ran.as_ref().err());
        if let Some(error) = ran.err().filter(|error| error.diagnosis() != Diagnosis::Leak) {
            text += &format!("- simulator {:?} {:?}\n", error.diagnosis(), error.panic_message());
        }
        text
    }

    pub(crate) const fn sim(&self) -> &Sim {
        &self.sim
    }

    pub(crate) fn choices(&self) -> &Choices {
        &self.shared.choices
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.shared.history.lock()
    }

    pub(crate) fn leaks(&self) -> &Leaks {
        &self.shared.leaks
    }

    /// Counts from 1 for each site and id.
    pub(crate) fn next_attempt(&self, site: &str, id: u64) -> u32 {
        let mut attempts = self.shared.attempts.lock();
        let attempt = attempts.entry((site.to_owned(), id)).or_default();
        *attempt += 1;
        *attempt
    }

    /// Drops the future after a while, as a caller that doesn't use mtaio would.
    pub(crate) async fn give_up_after<T>(
        &self,
        patience: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        match select(pin!(future), pin!(self.sleep(patience))).await {
            Either::Left((output, _)) => Some(output),
            Either::Right(_) => None,
        }
    }
}

impl Runtime for World {
    type Sleep = <Sim as Runtime>::Sleep;

    /// Depends only on the time, so that one more draw doesn't change all later jitter.
    fn entropy(&self) -> u64 {
        self.draw(self.now())
    }

    fn id_entropy(&self) -> u64 {
        self.entropy()
    }

    fn now(&self) -> Instant {
        self.sim.now()
    }

    fn wall_clock(&self) -> SystemTime {
        self.sim.wall_clock()
    }

    fn sleep_until(&self, deadline: Instant) -> Self::Sleep {
        self.sim.sleep_until(deadline)
    }

    fn spawn_detached<F: Future<Output = ()> + Send + 'static>(&self, name: TaskName, future: F) {
        let alive = self.leaks().track(&name);
        self.sim.spawn_detached(name, future.map(move |()| drop(alive)));
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.sim.spawn_blocking(job);
    }
}

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
