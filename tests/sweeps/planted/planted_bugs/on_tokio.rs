//! Runs the corpus on tokio with a paused clock, as a careful test without a simulator would.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;
use std::time::Duration;

use futures_util::future::{Either, select};
use mtaio_test::LONG;
use mtaio_tokio::Tokio;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use crate::planted_bugs::blocks::Code;
use crate::planted_bugs::bug::Bug;

/// The result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It found nothing.
    Passed,
    /// It panicked, usually in an assertion.
    Panicked,
    /// It took an hour of the paused clock, or too much real time.
    Hung,
}

/// Runs the program once.
pub fn run(bug: &Bug, code: Code) -> Ending {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let rt = Tokio::new(runtime.handle().clone()).unwrap();
    let main = async {
        // The paused clock jumps to this timer when nothing else can run. A task that spins
        // prevents that, and real time ends the run.
        let paused = tokio::time::sleep(Duration::from_hours(1));
        // A correct program must finish even on a busy machine.
        let real = after(if code == Code::Fixed { LONG } else { Duration::from_millis(200) });
        let hung = select(Box::pin(paused), Box::pin(real));
        match select((bug.on_tokio)(rt, code), hung).await {
            Either::Left(_) => Ending::Passed,
            Either::Right(_) => Ending::Hung,
        }
    };
    let ending = catch_unwind(AssertUnwindSafe(|| runtime.block_on(main)));
    ending.unwrap_or(Ending::Panicked)
}

#[expect(clippy::disallowed_methods, reason = "the paused clock stands still while a task spins")]
fn after(time: Duration) -> oneshot::Receiver<()> {
    let (ended, end) = oneshot::channel();
    thread::spawn(move || {
        thread::sleep(time);
        let _ = ended.send(());
    });
    end
}
