//! The processes that run the jobs, and the deploys and crashes that replace them.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use mtaio::CancellationToken;
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{Job, JobQueue, RunReport};
use mtaio_runtime::{DynRuntime, RuntimeExt};
use mtaio_sim::net::{Host, Net};

use super::Connect;
use super::app::{App, QUEUE};
use super::generator::{CRON, Dice, SCHEDULE, Task, Token, ms, secs};
use super::handler::{Context, handle};
use super::history::{Exit, Report};

const PROCESSES: usize = 2;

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
        let report = self.run_queue().await.into_result().unwrap();
        let report = Report { succeeded: report.succeeded, given_up: report.given_up };
        let at = self.app.log(None, format!("process {} exits: {report:?}", self.number));
        self.app.history().exits.insert(self.number, Exit { time: at.time, report: Some(report) });
        // This ends the store's background tasks.
        let host = self.host.clone();
        self.host.spawn(async move { host.crash() }).detach();
    }

    async fn run_queue(&self) -> RunReport {
        let settings = self.app.settings();
        let queue = self.app.configure(JobQueue::builder(QUEUE), self.number);
        let queue = queue.build(&self.host, Arc::clone(&self.store)).unwrap();
        let _schedule = settings.schedule.map(|overlap| {
            let app = self.app.clone();
            let schedule = queue.schedule(CRON, SCHEDULE, move |time| app.make_run(time));
            schedule.overlap(overlap).until(&self.schedules).start().unwrap()
        });
        let context = self.context(&queue);
        let run =
            queue.run(settings.workers, async move |job: Job<Task>| handle(job, context).await);
        let run = run.until(&self.stop).drain_within(DRAIN);
        if settings.is_spawned { run.spawned().await } else { run.await }
    }

    fn context(&self, queue: &JobQueue<Task>) -> Arc<Context> {
        let task = Task { token: Token::Push(0), script: Vec::new(), undo: None };
        let (info, _) = queue.push(&task).into_new_job().unwrap();
        Arc::new(Context {
            app: self.app.clone(),
            rt: DynRuntime::new(&self.host),
            process: self.number,
            store: (Arc::clone(&self.store), info.clone()),
        })
    }
}
