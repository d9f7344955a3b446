//! Recurring jobs, defined by cron expressions.

mod builder;
mod calendar;
mod clock;
mod control;
mod missed;
mod options;
mod overlap;
mod registration;
mod retried;
mod task;

use std::collections::btree_map::Entry;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use mtaio::ConfigError;
use mtaio_runtime::{DynRuntime, JoinError, Runtime, Task};

pub use self::builder::ScheduleBuilder;
use self::calendar::Calendar;
pub(crate) use self::control::Control;
pub(crate) use self::overlap::HasOverlap;
pub use self::overlap::Overlap;
use crate::JobQueue;
use crate::queue::Shared;
use crate::sync::lock;
use crate::validate::check_length;

/// The lease in a schedule's internal queues, whose jobs are only held for a few store calls.
const INTERNAL_LEASE: Duration = Duration::from_secs(5);

/// How long to wait while another instance holds a job of an internal queue.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl<T: Send + Sync + 'static> JobQueue<T> {
    /// Pushes a job whenever a cron expression matches, such as `0 3 * * *` for 03:00 every night.
    ///
    /// An expression with six fields starts with the second, as in the `cron` and `tokio-cron-scheduler` crates. Those number
    /// the days of the week differently, so write them as names there, such as `0 0 9 * * MON-FRI`.
    ///
    /// `make` receives the scheduled time and returns the job. Start the same schedule on every instance of a service:
    /// each run is pushed once, because its id consists of the schedule's name and the time in UTC. The name is also the
    /// jobs' key, so runs execute one at a time. The required
    /// [overlap policy](ScheduleBuilder::overlap) says whether every run matters, or only the latest.
    ///
    /// No run is pushed before it is due by the store's clock, within a second.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::SystemTime;
    /// use mtaio_jobs::{JobQueue, MemoryStore, Overlap};
    /// use serde::{Deserialize, Serialize};
    ///
    /// #[derive(Serialize, Deserialize)]
    /// struct Report { until: SystemTime }
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let reports = JobQueue::<Report>::builder("reports").build(&rt, MemoryStore::new())?;
    /// let nightly = reports
    ///     .schedule("0 3 * * *", "nightly", |time| Report { until: time })
    ///     .time_zone("Europe/Berlin")
    ///     .overlap(Overlap::Queue)
    ///     .start()?;
    /// println!("the next report is due at {:?}", nightly.next());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "cron")]
    #[doc(alias = "periodic")]
    #[doc(alias = "recurring")]
    pub fn schedule(
        &self,
        expression: &str,
        name: &str,
        make: impl FnMut(SystemTime) -> T + Send + 'static,
    ) -> ScheduleBuilder<T, ()> {
        ScheduleBuilder::new(self.clone(), expression, name, Box::new(make))
    }
}

/// A handle to a [running](ScheduleBuilder::start) schedule. Dropping it stops the schedule; jobs that were already
/// pushed stay in the queue.
///
/// It is also a future that completes once its [token](ScheduleBuilder::until) is cancelled, or the runtime shuts down.
/// To run it beside workers, pass its builder to [`Workers::schedule`](crate::Workers::schedule).
/// A scope's task or a `Supervisor` can also own it: `tasks.try_spawn_once("nightly", nightly)`. Without
/// the token, the supervisor's shutdown would wait for its full timeout.
///
/// # Cancel safety
///
/// Dropping it stops the schedule.
#[must_use = "the schedule stops when it is dropped"]
pub struct Schedule {
    task: Task<()>,
    calendar: Arc<Calendar>,
    rt: DynRuntime,
    name: Name,
}

impl Schedule {
    /// Returns when the next run is due, or `None` if the expression never matches again.
    pub fn next(&self) -> Option<SystemTime> {
        self.calendar.next(self.rt.wall_clock())
    }
}

impl Future for Schedule {
    type Output = Result<(), JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.task).poll(cx)
    }
}

impl fmt::Debug for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name.name;
        f.debug_struct("Schedule").field("name", name).field("next", &self.next()).finish()
    }
}

/// Reserves a schedule's name within its queue until dropped. Two schedules with the same name would produce the same
/// ids, and deduplication would drop one of their jobs.
struct Name {
    queue: Arc<Shared>,
    name: String,
}

/// Leaves room in a job id for a space and a timestamp.
const MAX_NAME_LEN: usize = 150;

impl Name {
    fn reserve(queue: &Arc<Shared>, name: &str, control: Control) -> Result<Self, ConfigError> {
        check_length("name", name, MAX_NAME_LEN, "1 to 150 bytes")?;
        let mut schedules = lock(&queue.schedules);
        let Entry::Vacant(entry) = schedules.entry(name.to_owned()) else {
            let expected = "a name that no other schedule of the queue has";
            return Err(ConfigError::new("name", name.escape_debug().to_string(), expected));
        };
        entry.insert(Arc::new(control));
        Ok(Self { queue: Arc::clone(queue), name: name.to_owned() })
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        lock(&self.queue.schedules).remove(&self.name);
    }
}
