//! Long-running, periodic, triggered and one-time tasks that fail, and the end of their service.

use std::sync::Arc;

use futures_util::future::{join, join4};
use futures_util::{FutureExt, TryFutureExt};
use mtaio::monitor::Registry;
use mtaio::supervisor::{Restart, Supervisor, SupervisorReport, Trigger};
use mtaio::time::Backoff;
use mtaio::{CancellationToken, Runtime, RuntimeExt};

use crate::service::Fault;
use crate::world::{Error, World, ms};
use crate::{caller, health};

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let stop = CancellationToken::new();
    let listener = w.clone();
    let tasks = Supervisor::new(&w, &stop).restart(restart(&w))?.on_end(move |end| {
        listener.log("on_end", format_args!("{} {} {:?}", end.name, end.reason, end.next));
    });
    let tasks = Arc::new(tasks);
    spawn_tasks(&w, &tasks, &stop)?;
    let trigger = spawn_at_fixed_rate(&w, &tasks, &stop)?;

    let registry = Registry::new();
    let watched = Arc::clone(&tasks);
    registry.watch("tasks", move || watched.stats())?;

    let ending = end(&w, &tasks, &stop).map(|report| log_report(&w, report));
    let requests = request_runs(&w, trigger);
    join4(ending, requests, after_stop(&w, &tasks, &stop), health::check(&w, &registry)).await;
    w.fields("tasks", &tasks.stats());
    Ok(())
}

fn restart(w: &World) -> Restart {
    let mut restart = match w.choose("restart", "default default few never unlimited") {
        "few" => Restart::new().give_up_after(2, ms(2_000)),
        "never" => Restart::never(),
        "unlimited" => Restart::new().unlimited_restarts(),
        _ => Restart::new(),
    };
    if w.flag("backoff") {
        restart = restart.backoff(Backoff::exponential(ms(20)));
    }
    if let Some(time) = w.time("healthy_after", "none 600") {
        restart = restart.healthy_after(time);
    }
    restart
}

fn spawn_tasks(w: &World, tasks: &Supervisor, stop: &CancellationToken) -> Result<(), Error> {
    let consumer = Worker::new(w, stop, "consumer", w.number("messages", "10 2"));
    tasks.try_spawn("consumer", move || consumer.clone().run().boxed());

    if let Some(period) = w.time("period", "none 500 2000") {
        let refresh = Worker::new(w, stop, "refresh", 1);
        tasks.try_spawn_every("refresh", period, move || refresh.run().boxed())?;
    }
    if w.flag("server") {
        tasks.try_spawn_once("server", Worker::new(w, stop, "server", 20).run().boxed());
    }
    if w.flag("backfill") {
        let backfill = Worker::new(w, stop, "backfill", 3);
        tasks.try_spawn_until_ok("backfill", move || backfill.clone().run().boxed());
    }
    Ok(())
}

fn spawn_at_fixed_rate(
    w: &World,
    tasks: &Supervisor,
    stop: &CancellationToken,
) -> Result<Option<Trigger>, Error> {
    let Some(period) = w.time("fixed_rate", "none none 430 1900") else { return Ok(None) };
    let start = w.now() + ms(w.number("first_run", "0 770"));
    let export = Worker::new(w, stop, "export", 1);
    Ok(Some(tasks.try_spawn_at_fixed_rate("export", start, period, move || export.run().boxed())?))
}

async fn request_runs(w: &World, trigger: Option<Trigger>) {
    let Some(trigger) = &trigger else { return };
    let run_now = |_| trigger.run_now().map_ok(|()| String::new()).err_into().boxed_local();
    let gap = ms(w.number("request_ms", "400 60"));
    caller::send(w, w.number("requests", "0 2 5"), gap, &run_now).await;
}

async fn end(w: &World, tasks: &Supervisor, stop: &CancellationToken) -> SupervisorReport {
    let signal = w.sleep(w.about(ms(w.number("run_ms", "3000 0 10000")), "signal"));
    let limit = ms(w.number("limit", "10000 300 0"));

    match w.choose("end", "run_until run_until shutdown token") {
        "run_until" => tasks.run_until(signal, limit).report().await,
        "shutdown" => {
            signal.await;
            tasks.shutdown(limit).report().await
        }
        _ => {
            let running = tasks.run_until(w.sleep(ms(60_000)), limit).report();
            join(running, signal.map(|()| stop.cancel())).await.0
        }
    }
}

async fn after_stop(w: &World, tasks: &Supervisor, stop: &CancellationToken) {
    stop.cancelled().await;
    w.log("stopping", "");

    if w.flag("late_spawn") {
        tasks.try_spawn_once("late", Worker::new(w, stop, "late", 1).run().boxed());
    }
    if w.flag("second_shutdown") {
        let shutdown = tasks.shutdown(ms(1_000));
        let result = if w.flag("strict") { shutdown.strict().await } else { shutdown.await };
        w.outcome("second_shutdown", 0, &result);
    }
}

fn log_report(w: &World, report: SupervisorReport) {
    for failure in &report.failed {
        w.log("failed", failure);
    }
    for failure in &report.failed_during_shutdown {
        w.log("failed_during_shutdown", failure);
    }
    for name in &report.cut_off {
        w.log("cut_off", name);
    }
    for name in &report.stuck {
        w.log("stuck_task", name);
    }
    w.outcome("report", 0, &report.into_result());
}

/// Calls the service of its name, until it has made all calls, fails, or is asked to stop.
#[derive(Clone)]
struct Worker {
    w: World,
    stop: CancellationToken,
    name: &'static str,
    calls: u64,
}

impl Worker {
    fn new(w: &World, stop: &CancellationToken, name: &'static str, calls: u64) -> Self {
        Self { w: w.clone(), stop: stop.clone(), name, calls }
    }

    async fn run(self) -> Result<(), Fault> {
        let _guard = self.w.guard(self.name);
        for id in 0..self.calls {
            if self.stop.is_cancelled() && !self.w.flag("ignores_stop") {
                break;
            }
            self.w.call(self.name, id).await?;
            self.w.succeed(self.name);
        }
        Ok(())
    }
}
