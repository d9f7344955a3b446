use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_channel::mpsc;
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use mtaio::time::Backoff;
use mtaio_runtime::{Instant, Panic, Runtime, RuntimeExt};

use super::Overlap;
use super::builder::MIN_SKIP_AFTER;
use super::calendar::Calendar;
use super::clock::Clock;
use super::control::{Trigger, run_id};
use super::missed::{self, Missed};
use super::options::PushOptions;
use super::overlap::{Admission, Runs, describe};
use super::registration::Registration;
use super::retried::RetriedRuns;
use crate::store::{NewJob, StoreError};
use crate::{JobQueue, Push, log};

/// Creates the job for a scheduled time.
pub(super) type Make<T> = Box<dyn FnMut(SystemTime) -> T + Send>;

/// The background task of a schedule. It needs no leader: every instance pushes the run that is due, and the queue
/// deduplicates them by id.
pub(super) struct ScheduleTask<T> {
    pub(super) queue: JobQueue<T>,
    pub(super) name: String,
    pub(super) calendar: Arc<Calendar>,
    pub(super) make: Make<T>,
    pub(super) options: PushOptions,
    pub(super) overlap: Overlap,
    pub(super) skip_after: Option<Duration>,
    pub(super) started: Instant,
    /// The time up to which all runs were pushed or skipped, once the schedule is registered.
    pub(super) done: Option<SystemTime>,
    pub(super) retried: RetriedRuns,
    pub(super) clock: Clock,
}

/// The task checks the wall clock at least this often, because it may have jumped.
const MAX_SLEEP: Duration = Duration::from_secs(10);

/// How far apart the clocks of two instances may be.
const MAX_CLOCK_SKEW: Duration = Duration::from_hours(24);

/// The delays after consecutive failures.
const BACKOFF: Backoff =
    Backoff::exponential(Duration::from_secs(1)).with_max(Duration::from_secs(16));

impl<T: Send + Sync + 'static> ScheduleTask<T> {
    /// Runs until it is dropped.
    pub(super) async fn run(mut self, mut triggers: mpsc::Receiver<Trigger>) {
        let rt = self.queue.shared.info.rt.clone();
        let mut delays = BACKOFF.clamped_delays(&rt);
        loop {
            let pause = match self.step().await {
                Ok(pause) => {
                    delays.reset();
                    pause
                }
                Err(error) => {
                    log::schedule_failed(self.queue.name(), &self.name, &error);
                    self.queue.shared.schedule_failed();
                    delays.next_delay()
                }
            };
            match select(pin!(rt.sleep(pause)), triggers.next()).await {
                // Nobody should get a run after their request has timed out.
                Either::Right((Some((time, reply)), _)) if !reply.is_canceled() => {
                    let _ = reply.send(self.push_extra(time).await);
                }
                Either::Right((None, pause)) => pause.await,
                _ => {}
            }
        }
    }

    /// Pushes the runs that are due, if any, and returns how long to sleep.
    async fn step(&mut self) -> Result<Duration, String> {
        let rt = self.queue.shared.info.rt.clone();
        let done = match self.done {
            Some(done) => done,
            None => self.register().await.map_err(describe)?,
        };
        self.done = Some(done);

        let seems_due = |calendar: &Calendar| calendar.last(rt.wall_clock()) > Some(done);
        if self.clock.is_in_doubt(&rt) && seems_due(&self.calendar) {
            self.stored_done().await.map_err(describe)?;
        }
        let now = self.clock.now(&rt);

        // If the clock was set back, scheduled times recur, and the queue deduplicates their runs.
        let done = *self.done.insert(done.min(now));
        if let Some(latest) = self.calendar.last(now).filter(|due| *due > done) {
            let late = now.duration_since(latest).unwrap_or_default();
            let runs = if self.calendar.next(done) == Some(latest) && late < MIN_SKIP_AFTER {
                vec![latest]
            } else {
                self.catch_up(done, now).await.map_err(describe)?
            };
            self.push_in_order(runs).await?;
        }

        let runs = Runs::new(&self.queue.shared, &self.name);
        self.retried.check(&runs).await.map_err(describe)?;

        // The next run may have become due during the push.
        let Some(next) = self.calendar.next(now) else { return Ok(MAX_SLEEP) };
        Ok(next.duration_since(self.clock.now(&rt)).unwrap_or_default().min(MAX_SLEEP))
    }

    /// Returns the runs after `done` that remain to be pushed, in order, and skips the others.
    async fn catch_up(
        &mut self,
        done: SystemTime,
        now: SystemTime,
    ) -> Result<Vec<SystemTime>, StoreError> {
        // Other instances may have carried on. A time in the future comes from a wrong clock.
        let stored = self.stored_done().await?.filter(|stored| *stored <= now);
        let done = stored.map_or(done, |stored| stored.max(done));

        let Self { queue, name, calendar, .. } = self;
        let mut missed = Missed::find(&queue.shared, name, calendar, done, now).await?;
        let wanted = missed.take_wanted(calendar, self.overlap, self.skip_after, now);
        if missed.end() > done {
            self.store_done(missed.end(), Some(&missed)).await?;
        }
        self.done = Some(missed.end());
        Ok(wanted)
    }

    async fn push_in_order(&mut self, runs: Vec<SystemTime>) -> Result<(), String> {
        let mut latest_new = None;
        let Some(&latest) = runs.last() else { return Ok(()) };
        for due in runs {
            match self.push(due).await {
                Ok(Admission::Duplicate) => {}
                Ok(Admission::Pushed | Admission::Skipped(_)) => latest_new = Some(due),
                // One run that can't be made must not stop the later ones. But if none can be made,
                // they all wait for a release that can.
                Err(error) if due < latest && self.can_make(latest) && !self.can_make(due) => {
                    log::schedule_failed(self.queue.name(), &self.name, &error);
                    self.store_done(due, Some(&Missed::only(due))).await.map_err(describe)?;
                }
                Err(error) => return Err(error),
            }
            self.done = Some(due);
            // The memory store replies without yielding.
            self.queue.shared.info.rt.clone().yield_now().await;
        }

        // Only the instance that got there first writes, so that a large fleet doesn't contend.
        let Some(time) = latest_new else { return Ok(()) };
        self.store_done(time, None).await.map_err(describe)
    }

    fn can_make(&mut self, due: SystemTime) -> bool {
        let Self { queue, name, make, options, .. } = self;
        make_run(queue, name, make, options, due, Duration::ZERO).is_ok()
    }

    /// Pushes a run that an admin has asked for. Returns whether it is new, and was not skipped.
    async fn push_extra(&mut self, time: SystemTime) -> Result<bool, String> {
        // With a scheduled run's id, it would pass for the end of a gap.
        let is_scheduled = self.calendar.last(time) == Some(time);
        let next = self.done.and_then(|done| self.calendar.next(done));
        if is_scheduled && next.is_none_or(|next| next < time) {
            return Err("the schedule is catching up on missed runs".to_owned());
        }
        Ok(matches!(self.push(time).await?, Admission::Pushed))
    }

    async fn push(&mut self, due: SystemTime) -> Result<Admission, String> {
        // An instance that starts later may push this run again, so its id must be remembered.
        let interval = self.calendar.next(due).and_then(|next| next.duration_since(due).ok());
        let mut reach = interval.unwrap_or_default();
        if self.overlap == Overlap::Queue {
            reach = missed::reach(self.queue.shared.info.max_remembered, reach);
        }
        let remember_more = reach.saturating_add(MAX_CLOCK_SKEW);
        let id = run_id(&self.name, due);
        let runs = Runs::new(&self.queue.shared, &self.name);

        let mut make =
            || make_run(&self.queue, &self.name, &mut self.make, &self.options, due, remember_more);
        let admission = runs.admit(self.overlap, &id, remember_more, &mut make, &mut self.clock);
        let admission = admission.await?;

        if self.overlap != Overlap::Queue {
            let latest = match &admission {
                Admission::Skipped(obstacle) => obstacle.clone(),
                Admission::Pushed | Admission::Duplicate => id,
            };
            self.retried.watch(latest, runs.queue.info.rt.now());
        }
        Ok(admission)
    }

    /// Registers this version of the schedule, and returns the time up to which no run is missing.
    async fn register(&mut self) -> Result<SystemTime, StoreError> {
        let Self { queue, name, calendar, started, clock, .. } = self;
        let queue = &*queue.shared;
        let rt = &queue.info.rt;

        let mut held = Registration::take(queue, name, calendar.version(), clock).await?;
        while !is_in_force(&held, &Runs::new(queue, name), calendar, clock.now(rt)).await? {
            let now = clock.now(rt);
            let old = held.furthest();
            let old = old.and_then(|(old, done)| Some((Calendar::from_version(old, now)?, done)));
            held.remove().await?;
            // Only an instance with that version could push its runs.
            if let Some((old, done)) = old {
                Missed::find(queue, name, &old, done, now).await?.report(queue, name, &old, None);
            }
            held = Registration::take(queue, name, calendar.version(), clock).await?;
        }

        // The store may have been unreachable since this instance started.
        let now = clock.now(rt);
        let uptime = rt.now() - *started;
        let ago = |time| now.checked_sub(time).unwrap_or(now);
        let registered = ago(held.age().max(uptime));
        // Without a stored time, earlier runs may have run and been forgotten.
        let latest = calendar.last(ago(uptime));
        let before_latest = latest.and_then(|time| time.checked_sub(Duration::from_secs(1)));
        let presumed = before_latest.map_or(registered, |time| time.max(registered));

        let stored = held.done(calendar.version());
        if stored.is_none() {
            held.set_done(calendar.version(), presumed).await?;
        }
        held.reset_other(calendar.version()).await?;
        held.release().await?;
        Ok(stored.filter(|stored| *stored <= now).unwrap_or(presumed))
    }

    /// Returns how far any instance with this version has got, and reads the store's clock.
    async fn stored_done(&mut self) -> Result<Option<SystemTime>, StoreError> {
        let Self { queue, name, calendar, clock, .. } = self;
        let held = Registration::take(&queue.shared, name, calendar.version(), clock).await?;
        let done = held.done(calendar.version());
        held.release().await?;
        Ok(done)
    }

    /// Stores that all runs up to `time` were pushed or skipped. The first instance to get there
    /// reports the `skipped` ones.
    async fn store_done(
        &mut self,
        time: SystemTime,
        skipped: Option<&Missed>,
    ) -> Result<(), StoreError> {
        let Self { queue, name, calendar, clock, .. } = self;
        let queue = &*queue.shared;

        let held = Registration::take(queue, name, calendar.version(), clock).await?;

        // A time far in the future comes from a wrong clock, and must not stay.
        let now = clock.now(&queue.info.rt);
        let ahead = |stored: &SystemTime| stored.duration_since(now).unwrap_or_default();
        let stored = held.done(calendar.version()).filter(|stored| ahead(stored) <= MAX_CLOCK_SKEW);
        if let Some(skipped) = skipped {
            skipped.report(queue, name, calendar, stored);
        }
        if Some(time) > stored {
            held.set_done(calendar.version(), time).await?;
        }
        held.release().await
    }
}

/// Whether an instance that starts with `calendar` continues the registration. Otherwise another
/// version has been running in its place, so it has missed nothing.
async fn is_in_force(
    held: &Registration<'_>,
    runs: &Runs<'_>,
    calendar: &Calendar,
    now: SystemTime,
) -> Result<bool, StoreError> {
    let version = calendar.version();
    if held.version() != version {
        return Ok(held.furthest().is_some_and(|(furthest, _)| furthest == version));
    }

    let Some(((_, guest_done), done)) = held.guest().zip(held.done(version)) else {
        return Ok(true);
    };
    if done == UNIX_EPOCH {
        return Ok(false);
    }

    // The owner had gone if the guest has carried on past a run that nobody has pushed. The last
    // run alone may not show that, since both expressions can have it.
    let is_passed = |run: &SystemTime| done < *run && *run <= guest_done && guest_done <= now;
    for run in [calendar.next(done), calendar.last(guest_done)] {
        let Some(run) = run.filter(is_passed) else { continue };
        if runs.find(&run_id(runs.schedule, run)).await?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Creates and encodes a run. That calls user code, which may panic.
fn make_run<T: 'static>(
    queue: &JobQueue<T>,
    name: &str,
    make: &mut Make<T>,
    options: &PushOptions,
    due: SystemTime,
    remember_more: Duration,
) -> Result<NewJob, String> {
    let made = catch_unwind(AssertUnwindSafe(|| {
        let job = make(due);
        let push = Push::new(Some(queue), &job).key(name);
        let push = options.apply((queue.prepare)(&job, push));
        let push = push.scheduled(run_id(name, due), remember_more);
        push.into_new_job().map(|(_, run)| run).map_err(describe)
    }));
    made.map_err(|panic| format!("panicked: {}", Panic::new(panic)))?
}
