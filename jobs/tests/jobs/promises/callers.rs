//! The application's requests and its operator. Their calls are made one at a time, so their order is known.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mtaio::time::timeout;
use mtaio_jobs::store::{JobStore, StoreError};
use mtaio_jobs::{JobQueue, JobState, JobStatus};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::net::Host;

use super::app::{App, QUEUE};
use super::generator::{Dice, GROUPS, Options, PERIOD, Task, Token, secs};
use super::history::{Attempt, Call, JobLog, Span};

const CALLS: usize = 50;

/// With a schedule, the scenario lasts for this many periods.
const PERIODS: u32 = 4;

/// Far longer than all jobs take together.
const PATIENCE: Duration = secs(3_600);

/// A call that changes jobs, other than a push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Request {
    One(Verb, String),
    /// For the jobs of a group, or for all jobs.
    Many(Verb, Option<&'static str>),
    /// For a group, or for the queue.
    Pause(Option<&'static str>),
    Resume(Option<&'static str>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Cancel,
    Remove,
    Retry,
    Restart,
}

enum Choice {
    Push(String, Options),
    Send(Request),
    Look(String),
    Wait(String),
}

pub(super) struct Caller {
    app: App,
    host: Host,
    queue: JobQueue<Task>,
    dice: Dice,
    pushes: u64,
    paused: Vec<Option<&'static str>>,
    waits: Vec<mtaio_runtime::Task<()>>,
}

impl Caller {
    pub(super) fn new(app: &App, host: &Host, store: Arc<dyn JobStore>, dice: Dice) -> Self {
        // It has none of the workers' settings, and a limit that would evict their results.
        let queue = JobQueue::builder(QUEUE).max_result_size(16).max_result_bytes(16);
        let queue = queue.build(host, store).unwrap();
        let (app, host) = (app.clone(), host.clone());
        Self { app, host, queue, dice, pushes: 0, paused: Vec::new(), waits: Vec::new() }
    }

    pub(super) async fn make_calls(&mut self) {
        for _ in 0..CALLS {
            if self.dice.percent(70) {
                self.host.sleep(self.dice.time(secs(2))).await;
            }
            match self.choose() {
                Choice::Push(id, options) => self.push(id, options).await,
                Choice::Send(request) => self.call(request).await,
                Choice::Look(id) => drop(self.look(&id).await),
                Choice::Wait(id) => self.wait(id),
            }
        }
        while let Some(scope) = self.paused.pop() {
            self.call(Request::Resume(scope)).await;
        }
        if self.app.settings().schedule.is_some() {
            let end = PERIOD * PERIODS + secs(2);
            self.host.sleep(end.saturating_sub(self.app.now().time)).await;
        }
    }

    fn choose(&mut self) -> Choice {
        if self.dice.percent(30) {
            if let Some(scope) = self.paused.pop() {
                return Choice::Send(Request::Resume(scope));
            }
        }
        let (new_id, options) = (format!("job {}", self.pushes), Options::generate(&mut self.dice));
        let roll = self.dice.below(100);
        let is_for_the_dead = (72..80).contains(&roll);
        let Some((id, old)) = self.target(is_for_the_dead) else {
            return Choice::Push(new_id, options);
        };
        let dice = &mut self.dice;
        Choice::Send(match roll {
            0..30 => return Choice::Push(new_id, options),
            30..48 => return Choice::Push(id, old.replacement(dice)),
            48..51 => return Choice::Push(id, options),
            51..57 => return Choice::Wait(id),
            57..68 => Request::One(Verb::Cancel, id),
            68..72 => Request::One(Verb::Remove, id),
            72..80 => Request::One(
                dice.pick(&[Verb::Retry, Verb::Retry, Verb::Restart, Verb::Cancel]),
                id,
            ),
            80 => Request::Many(Verb::Cancel, Some(dice.pick(&GROUPS))),
            81 => Request::Many(Verb::Retry, None),
            82..85 => {
                let scope = dice.maybe(60, &GROUPS);
                self.paused.push(scope);
                Request::Pause(scope)
            }
            _ => return Choice::Look(id),
        })
    }

    /// Picks a job to act on. It prefers one that has died, or else one that is running or has just run.
    fn target(&mut self, prefers_dead: bool) -> Option<(String, Options)> {
        let (now, history) = (self.app.now().time, self.app.history());
        let pushed = history.jobs.values().filter(|job| matches!(job.task.token, Token::Push(_)));
        let pushed: Vec<_> = pushed.filter(|job| job.is_new).collect();
        let is_active = |last: &Attempt| last.is_running() || now < last.span.ended.time + secs(2);
        let is_preferred = |job: &&JobLog| match prefers_dead {
            true => !job.hooks.is_empty(),
            false => job.attempts.last().is_some_and(is_active),
        };
        let preferred: Vec<_> = pushed.iter().copied().filter(is_preferred).collect();
        let recent = &pushed[pushed.len().saturating_sub(6)..];
        let job = self.dice.maybe(70, &preferred).or_else(|| self.dice.maybe(100, recent))?;
        Some((job.id.clone(), job.options))
    }

    async fn push(&mut self, id: String, options: Options) {
        let task = Task::generate(&mut self.dice, Token::Push(self.pushes));
        self.pushes += 1;
        let before = self.look(&id).await;
        let at = self.app.log(Some(&id), format!("push {task:?} with {options:?}"));
        let log = JobLog::new(id.clone(), task.clone(), options, at);
        self.app.history().jobs.insert(task.token, log);

        let mut push = self.queue.push(&task).id(&id);
        push = push.priority(options.priority).delay(options.delay);
        push = options.key.into_iter().fold(push, |push, key| push.key(key));
        push = options.group.into_iter().fold(push, |push, group| push.group(group));
        push = match options.within {
            Some(time) => push.replace_within(time),
            None if options.replaces => push.replace(),
            None => push,
        };
        let receipt = push.await.unwrap();

        let at = self.app.log(Some(&id), format!("  {receipt:?}"));
        let mut history = self.app.history();
        let log = history.job(task.token);
        (log.pushed.ended, log.is_new) = (at, receipt.is_new);
        log.around_push = Some((before, receipt.state));
    }

    async fn call(&self, request: Request) {
        let id = if let Request::One(_, id) = &request { Some(id.as_str()) } else { None };
        let began = self.app.log(id, format!("{request:?}"));
        let has_effect = self.send(&request).await.unwrap();
        let span = Span { began, ended: self.app.log(id, format!("  returns {has_effect}")) };
        self.app.history().calls.push(Call { span, request, has_effect });
    }

    async fn send(&self, request: &Request) -> Result<bool, StoreError> {
        let queue = &self.queue;
        match request {
            Request::One(Verb::Cancel, id) => queue.cancel(id).await,
            Request::One(Verb::Remove, id) => queue.remove(id).await,
            Request::One(Verb::Retry, id) => queue.retry(id).await,
            Request::One(Verb::Restart, id) => queue.restart(id).await,
            Request::Many(Verb::Cancel, Some(group)) => {
                Ok(queue.group(group).cancel_all().await? > 0)
            }
            Request::Many(Verb::Retry, None) => Ok(queue.retry_all().await? > 0),
            Request::Many(..) => unreachable!("{request:?} is never chosen"),
            Request::Pause(None) => queue.pause().await,
            Request::Pause(Some(group)) => queue.group(group).pause().await,
            Request::Resume(None) => queue.resume().await,
            Request::Resume(Some(group)) => queue.group(group).resume().await,
        }
    }

    async fn look(&self, id: &str) -> JobStatus {
        let began = self.app.now();
        let status = self.queue.status(id).await.unwrap();
        let span = Span { began, ended: self.app.log(Some(id), describe("status", &status)) };
        self.app.history().statuses.push((span, status.clone()));
        status
    }

    fn wait(&mut self, id: String) {
        let (app, queue) = (self.app.clone(), self.queue.clone());
        self.waits.push(self.host.spawn(async move {
            let began = app.log(Some(&id), "wait".to_owned());
            let status = queue.wait(&id).await.unwrap();
            let ended = app.log(Some(&id), describe("wait returns", &status));
            app.history().waits.push((Span { began, ended }, status));
        }));
    }

    /// If jobs are stuck, the checks of their final states say so.
    pub(super) async fn wait_until_empty(&mut self) {
        let end = self.app.now().time + PATIENCE;
        let mut interval = secs(1);
        while self.queue.counts().await.unwrap().jobs() > 0 {
            if self.app.now().time > end {
                return;
            }
            self.host.sleep(interval).await;
            interval += interval / 4;
        }
        let waits = timeout(&self.host, secs(60), join_all(self.waits.drain(..))).await;
        waits.expect("a wait outlasts its job").into_iter().for_each(Result::unwrap);
    }

    pub(super) async fn read_final_states(&self) {
        let ids: BTreeSet<_> = self.app.history().jobs.values().map(|job| job.id.clone()).collect();
        for id in ids {
            let status = self.look(&id).await;
            self.app.history().final_states.insert(id, status);
        }
        let dead = self.queue.list(JobState::Dead).await.unwrap().jobs;
        self.app.history().dead = dead.into_iter().map(|job| job.id).collect();
    }
}

/// Returns which job a status describes, if it says so.
pub(super) fn token_of(status: &JobStatus) -> Option<Token> {
    let text = std::str::from_utf8(status.payload.as_ref()?).unwrap();
    Some(serde_json::from_str::<Task>(text).unwrap().token)
}

fn describe(what: &str, status: &JobStatus) -> String {
    let JobStatus { state, delay_reason, attempts, progress, has_successor, .. } = status;
    let steps: Vec<_> = status.steps.iter().map(|step| &step.name).collect();
    let Some(token) = token_of(status) else {
        return format!("{what}: {state:?}, result {:?}", status.result::<Token>());
    };
    format!(
        "{what}: {token:?} is {state:?}, reason {delay_reason:?}, {attempts} attempts, steps {steps:?}, \
         progress {progress:?}, successor {has_successor}"
    )
}
