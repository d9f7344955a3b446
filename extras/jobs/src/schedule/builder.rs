use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mtaio::{CancellationToken, ConfigError};
use mtaio_runtime::{Ambient, Runtime, RuntimeExt};

use super::calendar::Calendar;
use super::clock::Clock;
use super::options::PushOptions;
use super::retried::RetriedRuns;
use super::task::{Make, ScheduleTask};
use super::{Control, HasOverlap, Name, Overlap, Schedule};
use crate::{JobQueue, Priority, log};

/// The minimum `skip_after`. With a lower value, a single failed store call could cause a run to be skipped.
pub(super) const MIN_SKIP_AFTER: Duration = Duration::from_secs(30);

/// Configures a [`Schedule`]. See [`JobQueue::schedule`].
///
/// Every schedule needs an [`overlap`](Self::overlap) policy. `O` is `()` until it has one.
///
/// For a kind, the name defaults to the kind's. Its [`prepare`](crate::JobKind::prepare) applies
/// first, and the schedule's `group`, `priority` and `timeout` override it. Whatever `prepare`
/// sets, each run keeps its own id, and replaces no other job.
///
/// # Expressions
///
/// An expression has up to 500 bytes, and five fields: minute, hour, day of the month, month and
/// day of the week. As in Vixie cron, a day has to match both day fields if one of them starts with
/// `*`. Otherwise, matching either field is enough. These extensions also work:
///
/// - `@hourly`, `@daily`, `@weekly`, `@monthly` and `@yearly`.
/// - `5/15` for `5-59/15`, `L` for the last day of the month, and `MON#2` for its second Monday.
/// - A leading `CRON_TZ=Europe/Berlin` instead of `time_zone`.
///
/// A step starts over at the beginning of its field's range. So `*/45` minutes are :00 and :45, and
/// `*/90` minutes are hourly. A step that is larger than its field logs a warning. For every 90
/// minutes, use two schedules: `0 0-21/3 * * *` and `30 1-22/3 * * *`.
///
/// A day of the week such as `1/2` or `MON/1` is an error if its steps reach day 7, because only
/// some libraries then include Sunday. Write a range: `1-7/2` includes Sunday, and `1-6/2` doesn't.
///
/// An expression with six fields starts with the second, as in the `cron` and
/// `tokio-cron-scheduler` crates: `0 30 9 * * MON-FRI`. Libraries disagree about the days of such
/// expressions, so three forms are an error instead of a guess:
///
/// | rejected | because | write |
/// | --- | --- | --- |
/// | `0 0 9 * * 1-5` | 1 is Sunday in some libraries, and Monday in others | names: `0 0 9 * * MON-FRI`. Numbers are accepted if one of them is 0, which can only be Sunday |
/// | `0 0 9 * * MON/2` | the week ends on Saturday in some libraries, and on Sunday in others | a range: `MON-SAT/2` |
/// | `0 0 9 1 * MON` | some libraries need both day fields to match, and others either | `*` or `?` in one of them, or five fields |
///
/// A field for the year is not supported, and the names of days and months have three letters.
#[must_use = "nothing is scheduled before `start`"]
pub struct ScheduleBuilder<T, O = Overlap> {
    queue: JobQueue<T>,
    expression: String,
    name: String,
    make: Make<T>,
    options: PushOptions,
    time_zone: Option<String>,
    overlap: O,
    skip_after: Option<Duration>,
    stop: CancellationToken,
}

impl<T> ScheduleBuilder<T, ()> {
    pub(super) fn new(queue: JobQueue<T>, expression: &str, name: &str, make: Make<T>) -> Self {
        Self {
            queue,
            expression: expression.to_owned(),
            name: name.to_owned(),
            make,
            options: PushOptions::new(),
            time_zone: None,
            overlap: (),
            skip_after: None,
            stop: CancellationToken::new(),
        }
    }
}

impl<T: Send + Sync + 'static, O> ScheduleBuilder<T, O> {
    /// Changes the name, which has 1 to 150 bytes. Each schedule of a queue needs its own.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets the [group](crate::Push::group) of the jobs. Default: none.
    pub fn group(mut self, group: impl ToString) -> Self {
        self.options.group = Some(group.to_string());
        self
    }

    /// Sets the [priority](crate::Push::priority) of the jobs. Default: [`Priority::Normal`].
    pub const fn priority(mut self, priority: Priority) -> Self {
        self.options.priority = Some(priority);
        self
    }

    /// Limits how long each attempt may run. Default: the [queue's timeout](crate::JobQueueBuilder::timeout).
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = Some(timeout);
        self
    }

    /// Sets the time zone by its IANA name, such as `Europe/Berlin`. The expression can also name it, as in
    /// `CRON_TZ=Europe/Berlin 0 3 * * *`. Default: `UTC`.
    ///
    /// Time zones come from the system's database, with a bundled copy as a fallback.
    ///
    /// # Daylight saving time
    ///
    /// If the clocks go forward and 02:30 doesn't exist, a 02:30 job runs at 03:00. If they go back
    /// and 02:30 occurs twice, it runs the first time. A schedule whose time has a `*` or a step
    /// above 1, such as `0 * * * *`, continues as usual and runs in both of the repeated hours.
    /// Lists and ranges are fixed times, so `0 0-23 * * *` and `0 0 0/1 * * ?` skip the second of
    /// the repeated hours.
    pub fn time_zone(mut self, name: impl Into<String>) -> Self {
        self.time_zone = Some(name.into());
        self
    }

    /// Sets what happens when a run is due while an earlier one is still in the queue, or was missed
    /// in an outage. It is required: choose [`Overlap::Queue`] if every run matters, and
    /// [`Overlap::Skip`] if only the latest does.
    #[doc(alias("concurrency policy", "catch up", "backfill"))]
    pub fn overlap(self, policy: Overlap) -> ScheduleBuilder<T> {
        let Self { queue, expression, name, make, options, time_zone, skip_after, stop, .. } = self;
        ScheduleBuilder {
            queue,
            expression,
            name,
            make,
            options,
            time_zone,
            overlap: policy,
            skip_after,
            stop,
        }
    }

    /// Skips each run that can't be pushed within this time, because no instance was running or the
    /// store was unreachable or full. Skipped runs are logged and counted. By default, only the
    /// overlap policy decides which missed runs are pushed.
    ///
    /// A new or renamed schedule has missed nothing. A schedule that you turn off and later turn on
    /// again has missed all runs in between, so set this if you don't want them. If the expression
    /// has changed meanwhile, its missed runs are always skipped.
    ///
    /// This doesn't affect runs that are already in the queue: see [`overlap`](Self::overlap).
    ///
    /// The time must be at least 30 s.
    #[doc(alias = "misfire")]
    #[doc(alias = "catch-up window")]
    pub const fn skip_after(mut self, late: Duration) -> Self {
        self.skip_after = Some(late);
        self
    }

    /// Stops the schedule when the token is cancelled. By default, it stops when its [`Schedule`] is dropped.
    #[doc(alias = "graceful shutdown")]
    pub fn until(mut self, token: &CancellationToken) -> Self {
        self.stop = token.clone();
        self
    }

    pub(crate) fn check_expression(&self) -> Result<(), ConfigError> {
        Calendar::new(&self.expression, None, self.queue.shared.info.rt.wall_clock()).map(drop)
    }

    /// Starts the schedule.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the expression or a setting is invalid, or if the queue already has a schedule with this name.
    pub fn start(self) -> Result<Schedule, ConfigError>
    where
        O: HasOverlap,
    {
        let Self { queue, expression, name, make, options, time_zone, overlap, skip_after, stop } =
            self;
        let rt = queue.shared.info.rt.clone();
        let calendar = Arc::new(Calendar::new(&expression, time_zone.as_deref(), rt.wall_clock())?);
        if let Some(late) = skip_after.filter(|late| *late < MIN_SKIP_AFTER) {
            return Err(ConfigError::new("skip_after", format!("{late:?}"), "30 s or more"));
        }
        if queue.shared.info.max_remembered == 0 {
            // Without deduplication, every instance would run the job.
            let expected = "1 or more for queues with a schedule";
            return Err(ConfigError::new("remember", "0 ids", expected));
        }
        options.validate()?;
        let (control, triggers) = Control::new(&name, &calendar);
        let reserved = Name::reserve(&queue.shared, &name, control)?;
        for meaning in calendar.oversized_steps() {
            log::schedule_step_too_large(queue.name(), &name, meaning);
        }

        let task = ScheduleTask {
            queue,
            name: name.clone(),
            calendar: Arc::clone(&calendar),
            make,
            options,
            overlap: overlap.policy(),
            skip_after,
            started: rt.now(),
            done: None,
            retried: RetriedRuns::default(),
            clock: Clock::new(),
        };
        let run =
            async move { stop.run_until_cancelled(task.run(triggers)).await.unwrap_or_default() };
        let spawn = || rt.spawn_named(format!("schedule {name}"), run);
        let task = Ambient::current().without_deadline().enter(spawn);
        Ok(Schedule { task, calendar, rt, name: reserved })
    }
}

impl<T, O: fmt::Debug> fmt::Debug for ScheduleBuilder<T, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { expression, name, time_zone, overlap, skip_after, .. } = self;
        f.debug_struct("ScheduleBuilder")
            .field("expression", expression)
            .field("name", name)
            .field("time_zone", time_zone)
            .field("overlap", overlap)
            .field("skip_after", skip_after)
            .finish_non_exhaustive()
    }
}
