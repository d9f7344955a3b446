//! A shutdown names the tasks that are still running although it has cancelled them.

use std::future::pending;
use std::time::Duration;

use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Runtime, RuntimeExt, TaskExecutor, TaskName};
use mtaio_sim::Sim;
use mtaio_test::{Hooked, Hooks, LONG};

use super::logged;

const WARNING: &str = "WARN [] an executor has shut down, but some tasks are still running";

/// Doesn't poll any task for a long time, as if the runtime's threads were blocked.
#[derive(Clone)]
struct Blocked;

impl Hooks for Blocked {
    fn spawn_detached<F>(&self, rt: &impl Runtime, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let unblocked = rt.sleep(LONG);
        rt.spawn_detached(name, async move {
            unblocked.await;
            future.await;
        });
    }
}

#[test]
fn an_executor_warns_about_stuck_tasks() {
    let (lines, _) = logged(async |rt: Sim| {
        let executor = TaskExecutor::new(&Hooked { rt: rt.clone(), hooks: Blocked });
        executor.spawn_named("resize", pending::<()>()).detach();
        executor.spawn_named("upload", pending::<()>()).detach();

        drop(executor.shutdown(Duration::ZERO).await);
        rt.sleep(LONG).await;
    });
    let warning = format!("{WARNING} finished=0 cancelled=0 stuck=\"resize, upload\"");
    assert_eq!(lines, ["INFO [] an executor is shutting down live=2", &warning]);
}

#[test]
fn a_supervisor_warns_about_stuck_tasks() {
    let (lines, _) = logged(async |rt: Sim| {
        let blocked = Hooked { rt: rt.clone(), hooks: Blocked };
        let tasks = Supervisor::new(&blocked, &CancellationToken::new());
        tasks.spawn("consumer", pending);

        tasks.shutdown(Duration::ZERO).await.unwrap_err();
        rt.sleep(LONG).await;
    });
    assert_eq!(lines, [format!("{WARNING} finished=0 cancelled=0 stuck=\"consumer\"")]);
}
