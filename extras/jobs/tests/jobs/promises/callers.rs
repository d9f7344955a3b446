//! The application's requests and its operator. Their calls are made one at a time, so their order is known.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mtaio::time::timeout;
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{DelayReason, JobQueue, JobState, JobStatus, Jobs, Priority, Push, PushReceipt};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::net::Host;

use super::app::{App, MAX_PRIORITY_WAIT};
use super::generator::{Action, Dice, GROUPS, Mode, Options, Task, Token, ms, secs};
use super::history::{Attempt, Call, End, JobLog, Span};
use super::hooks::{self, TOKEN_HEADER};
use super::kinds::{KINDS, Other};
use super::requests::{END_SNOOZE, Request, Scope, Verb};

const CALLS: usize = 60;

/// Far longer than all jobs take together.
const PATIENCE: Duration = secs(1_800);

/// Long enough for the workers to notice and remove all dead jobs that they should.
const RETENTION_TIME: Duration = secs(30);

enum Choice {
    Push(String, Options),
    Send(&'static str, Request),
    Look(String, Options),
    LookAtAll(&'static str),
    Wait(String, Options),
}

pub(super) struct Caller {
    app: App,
    host: Host,
    /// By kind.
    queues: BTreeMap<&'static str, JobQueue<Task>>,
    jobs: Jobs,
    dice: Dice,
    pushes: u64,
    paused: Vec<Scope>,
    waits: Vec<mtaio_runtime::Task<()>>,
}

impl Caller {
    pub(super) fn new(app: &App, host: &Host, store: Arc<dyn JobStore>, dice: Dice) -> Self {
        // These have none of the workers' settings, and a limit that would evict their results.
        let queues = app.settings().kinds().iter().map(|kind| {
            let queue = JobQueue::builder(*kind).max_result_size(16).max_result_bytes(16);
            (*kind, queue.build(host, Arc::clone(&store)).unwrap())
        });
        let queues = queues.collect();
        let jobs = Jobs::builder(host, store).before_push(hooks::before_push);
        let jobs = jobs.declare::<Task>().declare::<Other>().build().unwrap();
        let (app, host) = (app.clone(), host.clone());
        Self { app, host, queues, jobs, dice, pushes: 0, paused: Vec::new(), waits: Vec::new() }
    }

    pub(super) async fn make_calls(&mut self) {
        if self.app.settings().has_flood {
            self.flood(Priority::Low, secs(2)).await;
            self.host.sleep(MAX_PRIORITY_WAIT).await;
            self.flood(Priority::High, ms(300)).await;
        }
        for _ in 0..CALLS {
            if self.dice.percent(70) {
                self.host.sleep(self.dice.time(secs(2))).await;
            }
            match self.choose() {
                Choice::Push(id, options) => {
                    let task = Task::generate(
                        &mut self.dice,
                        self.app.settings(),
                        Token::Push(self.pushes),
                    );
                    self.push(id, task, options).await;
                }
                Choice::Send(kind, request) => self.call(kind, request).await,
                Choice::Look(id, options) => drop(self.look(options.kind, &id).await),
                Choice::LookAtAll(kind) => drop(self.look_at_all(kind).await),
                Choice::Wait(id, options) => self.wait(options.kind, id).await,
            }
        }
        while let Some(scope) = self.paused.pop() {
            self.call(scope.kind, Request::Resume(scope)).await;
        }
    }

    async fn flood(&mut self, priority: Priority, time: Duration) {
        for _ in 0..6 * self.app.settings().workers {
            let (token, script) =
                (Token::Push(self.pushes), vec![Action::Work(self.dice.time(time) + time)]);
            let options = Options { kind: KINDS[0], priority, ..Options::default() };
            self.push(self.new_id(), Task { token, script, undo: None }, options).await;
        }
    }

    fn new_id(&self) -> String {
        format!("job {}", self.pushes)
    }

    fn choose(&mut self) -> Choice {
        if let Some(scope) = self.paused.pop_if(|_| self.dice.percent(30)) {
            return Choice::Send(scope.kind, Request::Resume(scope));
        }
        if let Some((kind, id)) = self.snoozing_job().filter(|_| self.dice.percent(30)) {
            return Choice::Send(kind, Request::One(END_SNOOZE, id));
        }
        let roll = self.dice.below(100);
        let target = self.target((70..77).contains(&roll)).filter(|_| roll >= 28);
        let Some((id, old)) = target else {
            let kind = self.dice.pick(self.app.settings().kinds());
            return Choice::Push(self.new_id(), Options::generate(&mut self.dice, kind));
        };
        let dice = &mut self.dice;
        let request = match roll {
            ..46 => return Choice::Push(id, old.replacement(dice)),
            46..48 => return Choice::Push(id, Options::generate(dice, old.kind)),
            48..54 => return Choice::Wait(id, old),
            54..65 => Request::One(Verb::Cancel, id),
            65..68 => Request::One(Verb::Remove, id),
            68..70 => {
                let scope = Scope { kind: old.kind, group: dice.maybe(60, &GROUPS) };
                self.paused.push(scope);
                Request::Pause(scope)
            }
            70..77 => Request::One(dice.pick(&[Verb::Retry, Verb::Restart, Verb::Cancel]), id),
            77..83 => Request::One(Verb::RunNow(None), id),
            83..85 => Request::One(END_SNOOZE, id),
            85..92 => bulk_action(dice, old.kind),
            92..95 => return Choice::LookAtAll(old.kind),
            _ => return Choice::Look(id, old),
        };
        Choice::Send(old.kind, request)
    }

    fn snoozing_job(&self) -> Option<(&'static str, String)> {
        let (now, history) = (self.app.now().time, self.app.history());
        let snoozes = |last: &Attempt| matches!(last.end, End::Snoozed(delay) if now < last.span.ended.time + delay);
        let mut pushed = history.jobs.values().filter(|job| job.around_push.is_some());
        let job = pushed.find(|job| job.attempts.last().is_some_and(snoozes))?;
        Some((job.options.kind, job.id.clone()))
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

    async fn push(&mut self, id: String, task: Task, options: Options) {
        self.pushes += 1;
        let before = self.look(options.kind, &id).await;
        let at = self.app.log(Some(&id), format!("push {task:?} with {options:?}"));
        let log = JobLog::new(id.clone(), task.clone(), options, at);
        self.app.history().jobs.insert(task.token, log);
        let token = task.token;
        let receipt = match self.app.settings().mode {
            Mode::Jobs if options.kind == KINDS[0] => {
                send(self.jobs.push(&task), token, &id, options).await
            }
            Mode::Jobs => send(self.jobs.push(&Other(task.clone())), token, &id, options).await,
            _ => send(self.queues[options.kind].push(&task), token, &id, options).await,
        };
        let at = self.app.log(Some(&id), format!("  {receipt:?}"));
        let mut history = self.app.history();
        let log = history.job(task.token);
        (log.pushed.ended, log.is_new) = (at, receipt.is_new);
        log.around_push = Some((before, receipt.state));
    }

    async fn call(&self, kind: &str, request: Request) {
        let id = if let Request::One(_, id) = &request { Some(id.as_str()) } else { None };
        let began = self.app.log(id, format!("{request:?}"));
        let has_effect = request.send(&self.queues[kind]).await.unwrap();
        let span = Span { began, ended: self.app.log(id, format!("  returns {has_effect}")) };
        if let Some(id) = id {
            drop(self.look(kind, id).await);
        }
        self.app.history().calls.push(Call { span, request, has_effect });
    }

    async fn look(&self, kind: &str, id: &str) -> JobStatus {
        let began = self.app.now();
        let status = self.queues[kind].status(id).await.unwrap();
        let span = Span { began, ended: self.app.log(Some(id), describe("status", &status)) };
        self.app.history().statuses.push((span, status.clone()));
        status
    }

    /// Reads the statuses of all jobs of a kind in one call, behind an id that no job has.
    async fn look_at_all(&self, kind: &str) -> Vec<JobStatus> {
        let id_in_kind = |job: &JobLog| (job.options.kind == kind).then(|| job.id.clone());
        let known: BTreeSet<_> = self.app.history().jobs.values().filter_map(id_in_kind).collect();
        let ids: Vec<_> = once("unknown").chain(known.iter().map(String::as_str)).collect();

        let began = self.app.now();
        let mut statuses = self.queues[kind].statuses(&ids).await.unwrap();
        assert_eq!(statuses.iter().map(|status| &status.id).collect::<Vec<_>>(), ids);
        assert_eq!(statuses.remove(0).state, JobState::Unknown);

        for status in &statuses {
            let ended = self.app.log(Some(&status.id), describe("statuses", status));
            self.app.history().statuses.push((Span { began, ended }, status.clone()));
        }
        statuses
    }

    /// Starts a wait. Sometimes it then cancels the job, through a clone of the waiter's queue.
    async fn wait(&mut self, kind: &str, id: String) {
        let (app, queue) = (self.app.clone(), self.queues[kind].clone());
        let cancel = Request::One(Verb::Cancel, id.clone());
        self.waits.push(self.host.spawn(async move {
            let began = app.log(Some(&id), "wait".to_owned());
            let status = queue.wait(&id).await.unwrap();
            let ended = app.log(Some(&id), describe("wait returns", &status));
            app.history().waits.push((Span { began, ended }, status));
        }));
        if self.dice.percent(25) {
            self.host.sleep(self.dice.time(secs(2))).await;
            self.call(kind, cancel).await;
        }
    }

    /// If jobs are stuck, the checks of their final states say so.
    pub(super) async fn wait_until_empty(&mut self) {
        // A schedule that was just stopped may have had a push in flight.
        let mut interval = secs(1);
        self.host.sleep(interval).await;
        for queue in self.queues.values() {
            while queue.counts().await.unwrap().jobs() > 0 {
                if self.app.now().time > PATIENCE {
                    return;
                }
                self.host.sleep(interval).await;
                interval += interval / 4;
            }
        }
        let waits = timeout(&self.host, secs(60), join_all(self.waits.drain(..))).await;
        waits.expect("a wait should end with its job").into_iter().for_each(Result::unwrap);
        if self.app.settings().retention.is_some() {
            self.host.sleep(RETENTION_TIME).await;
        }
    }

    pub(super) async fn read_final_states(&self) {
        for (kind, queue) in &self.queues {
            for status in self.look_at_all(kind).await {
                self.app.history().final_states.insert(status.id.clone(), status);
            }
            let dead = queue.list(JobState::Dead).await.unwrap().jobs;
            self.app.history().dead.extend(dead.into_iter().map(|job| job.id));
        }
    }
}

fn bulk_action(dice: &mut Dice, kind: &'static str) -> Request {
    use DelayReason::{AwaitingRetry, Scheduled, Sleeping, Snoozed};
    use JobState::{Dead, Delayed, Waiting};
    let any = Scope { kind, group: dice.maybe(50, &GROUPS) };
    // Cancelling the whole queue would leave the checks little to be sure of.
    let group = Scope { kind, group: Some(dice.pick(&GROUPS)) };
    match dice.below(10) {
        0 => Request::Many(Verb::Retry, Scope { kind, group: None }, None),
        1..3 => Request::Many(Verb::Retry, any, Some(Dead)),
        3 => Request::Many(Verb::RemoveDead, any, Some(Dead)),
        4..6 => Request::Many(Verb::Cancel, group, dice.maybe(75, &[Dead, Delayed, Waiting])),
        _ => {
            let reason = dice.pick(&[AwaitingRetry, Scheduled, Sleeping, Snoozed]);
            Request::Many(Verb::RunNow(Some(reason)), any, Some(Delayed))
        }
    }
}

async fn send<T: Sync + 'static>(
    push: Push<'_, T>,
    token: Token,
    id: &str,
    options: Options,
) -> PushReceipt {
    let push = push.header(TOKEN_HEADER, format!("{token:?}"));
    let mut push = push.id(id).priority(options.priority).delay(options.delay);
    push = options.key.into_iter().fold(push, Push::key);
    push = options.group.into_iter().fold(push, Push::group);
    push = match options.within {
        Some(time) => push.replace_within(time),
        None if options.replaces => push.replace(),
        None => push,
    };
    push.await.unwrap()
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
