// Alerts on the age of the oldest call, in case you have forgotten a timeout. A call that hangs
// returns no error, and a component doesn't report it as a problem, because a long call may be
// normal. The alert names the task, and resolves when the run ends.

use mtaio::monitor::{Registry, Rule, Signal};
use mtaio::supervisor::Supervisor;
use std::sync::Arc;

fn hung_tasks(registry: &Registry, tasks: Arc<Supervisor>) -> anyhow::Result<Rule> {
    registry.watch("background", move || tasks.stats())?;
    let age = Signal::value("mtaio_supervisor_oldest_call_seconds");
    let hung = Rule::above("hung", age, 600.0); // Well above your longest healthy run.
    Ok(hung.message("a run hasn't ended, in seconds"))
}
