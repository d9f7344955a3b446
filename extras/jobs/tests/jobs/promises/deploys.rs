//! The processes that run the jobs, and the deploys and crashes that replace them.

use std::borrow::Borrow;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use mtaio::CancellationToken;
use mtaio_jobs::store::{JobStore, QueueInfo};
use mtaio_jobs::{FailedJob, Job, JobQueue, Jobs, RunReport, ScheduleBuilder};
use mtaio_runtime::{DynRuntime, RuntimeExt};
use mtaio_sim::net::{Host, Net};

use super::Connect;
use super::app::App;
use super::generator::{CRON, Dice, Mode, Task, Token, ms, secs};
use super::handler::{Context, compensate, handle};
use super::history::{Exit, Report};
use super::hooks;
use super::kinds::{KINDS, Other};

pub(super) const PROCESSES: usize = 2;

/// Some attempts finish in this time, and some don't.
const DRAIN: Duration = ms(700);

pub(super) struct Fleet<'a> {
    app: &'a App,
    net: &'a Net,
    connect: &'a Connect,
    schedules: CancellationToken,
    serving: Vec<Process>,
    draining: Vec<Process>,
    started: usize,
}

struct Process {
    number: usize,
    host: Host,
    stop: CancellationToken,
    task: mtaio_runtime::Task<()>,
}

impl<'a> Fleet<'a> {
    pub(super) fn start(app: &'a App, net: &'a Net, connect: &'a Connect) -> Self {
        let (schedules, serving, draining) = (CancellationToken::new(), Vec::new(), Vec::new());
        let mut fleet = Self { app, net, connect, schedules, serving, draining, started: 0 };
        (0..PROCESSES).for_each(|_| fleet.start_process());
        fleet
    }

    fn start_process(&mut self) {
        self.started += 1;
        let (number, stop) = (self.started, CancellationToken::new());
        let host = self.net.host(&format!("process {number}"));
        let service = Service {
            app: self.app.clone(),
            host: host.clone(),
            store: (self.connect)(&host),
            number,
            stop: stop.clone(),
            schedules: self.schedules.clone(),
        };
        self.serving.push(Process { number, stop, task: host.spawn(service.run()), host });
    }

    pub(super) async fn keep_deploying(&mut self, mut dice: Dice) -> Infallible {
        let rt = self.net.host("operator");
        loop {
            rt.sleep(dice.time(secs(20))).await;
            let process = self.serving.remove(dice.below(PROCESSES as u64) as usize);
            if self.app.settings().has_crashes && dice.percent(70) {
                let at = self.app.log(None, format!("process {} crashes", process.number));
                let exit = Exit { time: at.time, report: None };
                self.app.history().exits.insert(process.number, exit);
                process.host.crash();
            } else {
                self.drain(process);
            }
            self.start_process();
        }
    }

    fn drain(&mut self, process: Process) {
        self.app.log(None, format!("process {} drains", process.number));
        process.stop.cancel();
        self.draining.push(process);
    }

    pub(super) fn stop_schedules(&self) {
        self.schedules.cancel();
    }

    pub(super) async fn shut_down(mut self) {
        while let Some(process) = self.serving.pop() {
            self.drain(process);
        }
        for process in self.draining {
            process.task.await.unwrap();
        }
    }
}

/// The program of a process.
struct Service {
    app: App,
    host: Host,
    store: Arc<dyn JobStore>,
    number: usize,
    stop: CancellationToken,
    schedules: CancellationToken,
}

impl Service {
    async fn run(self) {
        let report = match self.app.settings().mode {
            Mode::Queue | Mode::SpawnedQueue => self.run_queue().await,
            Mode::Jobs => self.run_jobs().await,
        };
        let report = report.into_result().unwrap();
        let report = Report { succeeded: report.succeeded, given_up: report.given_up };
        let at = self.app.log(None, format!("process {} exits: {report:?}", self.number));
        self.app.history().exits.insert(self.number, Exit { time: at.time, report: Some(report) });
        // This ends the store's background tasks.
        let host = self.host.clone();
        self.host.spawn(async move { host.crash() }).detach();
    }

    async fn run_queue(&self) -> RunReport {
        let (app, process, settings) = (self.app.clone(), self.number, self.app.settings());
        let mut queue = self.app.configure(JobQueue::builder(KINDS[0]));
        if settings.compensates {
            let context = self.context(Vec::new());
            queue = queue.on_cancel(move |job: Job<Task>| compensate(job, context.clone()));
        }
        let queue = queue.on_dead(async move |job: FailedJob<Task>| {
            app.on_dead(&job, process);
            anyhow::Ok(())
        });
        let queue = queue.build(&self.host, Arc::clone(&self.store)).unwrap();
        let schedule = self.configure_schedule(queue.schedule(CRON, KINDS[0], self.make_runs()));
        let _schedule = schedule.map(|schedule| schedule.start().unwrap());
        let context = self.context(vec![info_of(&queue, &EMPTY)]);
        let run = queue.run(settings.workers, move |job: Job<Task>| handle(job, context.clone()));
        let run = run.until(&self.stop).drain_within(DRAIN);
        if settings.mode == Mode::SpawnedQueue { run.spawned().await } else { run.await }
    }

    async fn run_jobs(&self) -> RunReport {
        let app = self.app.clone();
        let mut jobs = Jobs::builder(&self.host, Arc::clone(&self.store))
            .before_push(hooks::before_push)
            .around_attempt(move |attempt| hooks::around_attempt(app.clone(), attempt))
            .defaults(|queue| self.app.configure(queue))
            .register(handle::<Task>)
            .register(handle::<Other>)
            .on_dead(on_dead::<Task>)
            .on_dead(on_dead::<Other>);
        if self.app.settings().compensates {
            jobs = jobs.on_cancel(compensate::<Task>).on_cancel(compensate::<Other>);
        }
        let jobs = jobs.build().unwrap();
        let queues = vec![
            info_of(jobs.queue().unwrap(), &EMPTY),
            info_of(jobs.queue().unwrap(), &Other(EMPTY)),
        ];
        let mut workers = jobs.workers(self.app.settings().workers, self.context(queues));
        if self.app.settings().batches_calls() {
            workers = workers.batch_calls();
        }
        if let Some(schedule) =
            self.configure_schedule(jobs.schedule(CRON, self.make_runs()).unwrap())
        {
            workers = workers.schedule(schedule);
        }
        workers.until(&self.stop).drain_within(DRAIN).await
    }

    fn make_runs(&self) -> impl FnMut(SystemTime) -> Task + use<> {
        let app = self.app.clone();
        move |time| app.make_run(time)
    }

    /// Returns `None` if this seed has no schedule.
    fn configure_schedule(
        &self,
        schedule: ScheduleBuilder<Task, ()>,
    ) -> Option<ScheduleBuilder<Task>> {
        Some(schedule.overlap(self.app.settings().schedule?).until(&self.schedules))
    }

    fn context(&self, queues: Vec<QueueInfo>) -> Arc<Context> {
        let (app, store) = (self.app.clone(), Arc::clone(&self.store));
        Arc::new(Context {
            app,
            rt: DynRuntime::new(&self.host),
            process: self.number,
            store,
            queues,
        })
    }
}

async fn on_dead<T: Borrow<Task>>(job: FailedJob<T>, context: Arc<Context>) -> anyhow::Result<()> {
    context.app.on_dead(&job, context.process);
    Ok(())
}

const EMPTY: Task = Task { token: Token::Push(0), script: Vec::new(), undo: None };

/// Returns what a store needs to finish the queue's jobs. The value is not pushed.
fn info_of<T: 'static>(queue: &JobQueue<T>, value: &T) -> QueueInfo {
    queue.push(value).into_new_job().unwrap().0.clone()
}
