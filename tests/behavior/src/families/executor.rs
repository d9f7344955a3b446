//! Tasks on an executor, which is shut down, cancelled or dropped while they run.

use futures_util::future::{join, join_all};
use mtaio::time::Deadline;
use mtaio::{RuntimeExt, TaskExecutor};

use crate::service::Fault;
use crate::world::{Error, World, ms};

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let listener = w.clone();
    let executor = TaskExecutor::new(&w)
        .limit(w.number("limit", "100 1 3"))?
        .on_failure(move |_, reason| listener.log("failure", reason));

    let submitting = join_all((0..w.number("tasks", "3 10")).map(async |id| {
        w.sleep(w.about(ms(200), id)).await;
        let submitted = submit(&w, &executor, id);
        let result = match w.time("deadline", "none none 500") {
            Some(limit) => Deadline::after(&w, limit).attach(submitted).await,
            None => submitted.await,
        };
        w.outcome("result", id, &result);
    }));
    let patience = ms(w.number("patience", "60000 60000 400"));
    join(w.give_up_after(patience, submitting), stop(&w, &executor)).await;

    w.fields("executor", &executor.stats());
    Ok(())
}

async fn submit(w: &World, executor: &TaskExecutor, id: u64) -> Result<u64, Error> {
    let work = task(w, id);
    let methods = "spawn run when_ready gather detach_on_drop background";
    Ok(match w.choose("submit", methods) {
        "spawn" => executor.spawn_named("task", work).await??,
        "run" => executor.run(work).await??,
        "when_ready" => executor.spawn_when_ready(work).await?.await??,
        "gather" => executor.gather([work, task(w, id + 100)]).await?[0],
        "detach_on_drop" => executor.spawn_named("task", work).detach_on_drop().await??,
        _ => {
            executor.spawn_background("task", async { work.await.map(drop) });
            id
        }
    })
}

/// The history shows when the task is dropped, even if it has never been polled.
fn task(w: &World, id: u64) -> impl Future<Output = Result<u64, Fault>> + use<> {
    let w = w.clone();
    let guard = w.guard(format_args!("task {id}"));
    async move {
        let _guard = guard;
        if let Some(deadline) = Deadline::current() {
            w.log("inherited", format_args!("{id} {:?}", deadline.remaining(&w)));
        }
        w.call("task", id).await
    }
}

async fn stop(w: &World, executor: &TaskExecutor) {
    w.sleep(w.about(ms(w.number("stop_ms", "20000 300")), "stop")).await;

    match w.choose("stop", "drop shutdown shutdown cancel_all") {
        "shutdown" => {
            let drain = ms(w.number("drain", "5000 100"));
            w.fields("shutdown", &executor.shutdown(drain).await);
        }
        "cancel_all" => w.log("cancelled", executor.cancel_all()),
        _ => {}
    }
}
