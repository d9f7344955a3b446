//! The handler, which performs a job's script and notes what it sees.

use std::borrow::Borrow;
use std::future::pending;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use futures_util::future::{Either, join, select};
use mtaio_jobs::store::{JobStore, QueueInfo};
use mtaio_jobs::{GiveUp, Job, JobError, JobExt, RetryAfter};
use mtaio_runtime::{DynRuntime, RuntimeExt};

use super::app::App;
use super::generator::{Action, Failure, Task, Undo, ms};
use super::history::{Attempt, End, Note, Span};

/// What the handlers of one process share.
pub(super) struct Context {
    pub(super) app: App,
    pub(super) rt: DynRuntime,
    pub(super) process: usize,
    /// With `queues`, this is for [`Action::Commit`].
    pub(super) store: Arc<dyn JobStore>,
    pub(super) queues: Vec<QueueInfo>,
}

/// The index in [`Note::Trips`] for the step that compensates. No script is that long.
const UNDO: usize = 99;

pub(super) async fn handle<T: Borrow<Task> + Sync>(
    job: Job<T>,
    context: Arc<Context>,
) -> Result<()> {
    let mut run = Run::begin(&job, &context);
    let result = run.perform_or_undo().await;
    run.finish(result)
}

/// The `on_cancel` handler.
pub(super) async fn compensate<T: Borrow<Task> + Sync>(
    job: Job<T>,
    context: Arc<Context>,
) -> Result<()> {
    let mut run = Run::begin(&job, &context);
    let result = run.undo(run.task.undo.map_or(0, |undo| undo.failures)).await;
    run.finish(result)
}

fn is_cancellation(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(JobError::Cancelled))
}

/// Records one attempt. Dropping it ends the attempt.
struct Run<'a, T> {
    job: &'a Job<T>,
    task: &'a Task,
    context: &'a Context,
    /// The position among the job's attempts.
    index: usize,
    end: End,
}

impl<'a, T: Borrow<Task> + Sync> Run<'a, T> {
    fn begin(job: &'a Job<T>, context: &'a Context) -> Self {
        let task: &Task = T::borrow(job);
        let (process, fence, age) = (context.process, job.fence(), job.age());
        let text =
            format!("{:?} starts attempt {} in process {process}", task.token, job.attempt());
        let at = context.app.log(Some(job.id()), text);
        let (span, end) = (Span { began: at, ended: at }, End::Dropped);
        let mut history = context.app.history();
        let attempts = &mut history.job(task.token).attempts;
        attempts.push(Attempt { process, fence, age, span, notes: Vec::new(), end });
        Self { job, task, context, index: attempts.len() - 1, end }
    }

    fn finish(&mut self, result: Result<()>) -> Result<()> {
        self.end = match &result {
            Ok(()) => End::Ok,
            Err(error) if is_cancellation(error) => End::Cancelled,
            Err(_) => self.end_of_error(),
        };
        result
    }

    fn note(&self, note: Note) {
        let (app, token) = (&self.context.app, self.task.token);
        let at = app.log(Some(self.job.id()), format!("{token:?}   {note:?}"));
        app.history().job(token).attempts[self.index].notes.push((at, note));
    }

    /// Returns `true` the first `times` times that any attempt reaches this action.
    fn trips(&self, action: usize, times: usize) -> bool {
        let note = Note::Trips(action);
        let mut history = self.context.app.history();
        let trips = history.job(self.task.token).notes().filter(|(_, old)| *old == note).count();
        drop(history);
        if trips < times {
            self.note(note);
        }
        trips < times
    }

    fn last_note(&self) -> Option<Note> {
        let mut history = self.context.app.history();
        history.job(self.task.token).attempts[self.index].notes.last().map(|(_, note)| note.clone())
    }

    fn has_committed(&self) -> bool {
        self.last_note() == Some(Note::Commits)
    }

    /// Tells from the last note which error the handler has returned.
    fn end_of_error(&self) -> End {
        let action = match self.last_note() {
            Some(Note::Commits) => return End::GaveUp,
            Some(Note::Trips(index)) => self.task.script.get(index),
            _ => None,
        };
        match action {
            Some(Action::Snooze(_, delay)) => End::Snoozed(*delay),
            Some(Action::Fail(_, Failure::GiveUp)) => End::GaveUp,
            Some(Action::Fail(_, Failure::RetryAfter(delay))) => End::Failed(*delay),
            _ => End::Failed(Duration::ZERO),
        }
    }

    /// Without `on_cancel`, the main handler may undo its own steps.
    async fn perform_or_undo(&self) -> Result<()> {
        match self.task.undo.filter(|_| !self.context.app.settings().compensates) {
            None => self.perform_all().await,
            Some(undo) if undo.asks_first && self.job.is_cancelled() => self.clean_up(undo).await,
            Some(undo) => match self.perform_all().await {
                Err(_) if !self.has_committed() && self.job.is_cancelled() => {
                    self.clean_up(undo).await
                }
                result => result,
            },
        }
    }

    async fn perform_all(&self) -> Result<()> {
        self.job.set_result(&self.task.token)?;
        for (index, action) in self.task.script.iter().enumerate() {
            self.perform(index, *action).await?;
        }
        Ok(())
    }

    async fn clean_up(&self, undo: Undo) -> Result<()> {
        self.undo(undo.failures).await?;
        if undo.returns_ok { Ok(()) } else { Err(JobError::Cancelled.into()) }
    }

    async fn undo(&self, failures: usize) -> Result<()> {
        self.note(Note::Undoes);
        self.job.set_result(&self.task.token)?;
        self.step("undo", ms(200), (UNDO, failures)).await
    }

    async fn perform(&self, index: usize, action: Action) -> Result<()> {
        let name = &format!("#{index}");
        match action {
            Action::Work(time) => self.context.rt.sleep(time).await,
            Action::Step(time) => self.step(name, time, (index, 0)).await?,
            Action::FailingStep(times) => self.step(name, ms(50), (index, times)).await?,
            Action::ConcurrentSteps(first, second) => {
                let other = &format!("{name} too");
                let steps =
                    (self.step(name, first, (index, 0)), self.step(other, second, (index, 0)));
                let (first, second) = join(steps.0, steps.1).await;
                first.and(second)?;
            }
            Action::Sleep(time) => self.sleep(name, time).await?,
            Action::Race(timeout) => self.race(index, name, timeout).await?,
            Action::Checkpoints(count) => self.checkpoints(index, count).await?,
            Action::Progress(quarters) => {
                self.job.set_progress(f64::from(quarters) / 4.0);
                self.note(Note::Progress(f64::from(quarters) / 4.0));
            }
            Action::Snooze(times, delay) if self.trips(index, times) => {
                return Err(self.job.snooze(delay).into());
            }
            Action::Fail(times, failure) if self.trips(index, times) => return fail(failure).await,
            Action::Snooze(..) | Action::Fail(..) => {}
            Action::Commit { gives_up } => {
                self.commit().await;
                if gives_up {
                    return fail(Failure::GiveUp).await;
                }
            }
        }
        Ok(())
    }

    async fn commit(&self) {
        self.note(Note::Commits);
        let Context { app, store, queues, .. } = self.context;
        let kind = app.history().job(self.task.token).options.kind;
        let queue = queues.iter().find(|queue| queue.name() == kind).unwrap();
        store.take(queue, vec![self.job.outcome_on_success()], 0).await.unwrap();
    }

    /// `failures` has the arguments of [`Self::trips`].
    async fn step(&self, name: &str, time: Duration, failures: (usize, usize)) -> Result<()> {
        let step = self.job.step(name, async |step| {
            self.note(Note::StepRuns(name.to_owned(), step.idempotency_key()));
            self.context.rt.sleep(time).await;
            if self.trips(failures.0, failures.1) {
                bail!("the step fails");
            }
            let value = self.context.app.now().number;
            self.note(Note::StepWrites(name.to_owned(), value));
            Ok(value)
        });
        let value = self.note_refusal(name, step.await)?;
        self.note(Note::StepReturns(name.to_owned(), value));
        Ok(())
    }

    async fn sleep(&self, name: &str, time: Duration) -> Result<()> {
        self.note(Note::Sleeps(name.to_owned(), time));
        self.note_refusal(name, self.job.sleep(name, time).await)?;
        self.note(Note::Wakes(name.to_owned()));
        Ok(())
    }

    /// The timeout is polled first, which is the harder order.
    async fn race(&self, index: usize, name: &str, timeout: Duration) -> Result<()> {
        let timeout = self.job.sleep(&format!("{name} timeout"), timeout);
        let by_step = match select(timeout, pin!(self.step(name, ms(100), (index, 0)))).await {
            Either::Left((result, _)) => result.map(|()| false)?,
            Either::Right((result, _)) => result.map(|()| true)?,
        };
        self.note(Note::RaceWon { name: name.to_owned(), by_step });
        Ok(())
    }

    /// All loops of a script share the cursor, so each one has its own range.
    async fn checkpoints(&self, index: usize, count: u64) -> Result<()> {
        let (first, cursor) = (index as u64 * 10, self.job.cursor()?.unwrap_or(0));
        self.note(Note::CursorIs(cursor));
        for cursor in first.max(cursor) + 1..=first + count {
            self.context.rt.sleep(ms(200)).await;
            self.note(Note::Checkpoints(cursor));
            self.note_refusal("the cursor", self.job.checkpoint(&cursor).await)?;
            self.note(Note::Checkpointed(cursor));
        }
        Ok(())
    }

    fn note_refusal<V>(&self, name: &str, result: Result<V, JobError>) -> Result<V, JobError> {
        if matches!(result, Err(JobError::Cancelled)) {
            self.note(Note::Refused(name.to_owned()));
        }
        result
    }
}

async fn fail(failure: Failure) -> Result<()> {
    match failure {
        Failure::Error => Err(anyhow!("it fails")),
        Failure::RetryAfter(delay) => Err(RetryAfter::new(delay, "it is busy").into()),
        Failure::GiveUp => Err(GiveUp::new("it gives up").into()),
        // Unlike `panic!`, this prints nothing.
        Failure::Panic => resume_unwind(Box::new("it panics")),
        Failure::Hang => pending().await,
    }
}

impl<T> Drop for Run<'_, T> {
    fn drop(&mut self) {
        let (app, token) = (&self.context.app, self.task.token);
        let end = if std::thread::panicking() { End::Failed(Duration::ZERO) } else { self.end };
        let at = app.log(Some(self.job.id()), format!("{token:?} ends: {end:?}"));
        let mut history = app.history();
        let attempt = &mut history.job(token).attempts[self.index];
        (attempt.span.ended, attempt.end) = (at, end);
    }
}
