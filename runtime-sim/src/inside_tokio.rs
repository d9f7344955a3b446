//! Explains what goes wrong when a simulation is mixed with a tokio runtime.
//!
//! A simulation blocks its thread, so a runtime around it stands still: its timers never fire, its tasks never run,
//! and its cooperative budget is never refilled. A scenario that uses none of these works there, so it isn't rejected.

use std::backtrace::Backtrace;
use std::cell::RefCell;

use mtaio_runtime::TaskName;

pub(crate) const INSIDE_TOKIO: &str = "the simulation runs inside a tokio runtime and blocks it: tokio's timers never \
    fire, its tasks never run, and its channels and locks stall after 128 operations. Start the simulation from a \
    plain `#[test]` instead of `#[tokio::test]`, and use `rt.spawn`, `rt.sleep` and `mtaio::time::timeout` in it";

pub(crate) const NEEDS_TOKIO: &str = "`tokio::spawn`, `tokio::time` and `tokio::net` need a tokio runtime, so they \
    can't run in a simulation. Use `rt.spawn`, `rt.sleep`, `mtaio::time::timeout` and `mtaio_sim::net` instead, or \
    test this code with `#[tokio::test(start_paused = true)]` and no simulation";

/// The modules in which tokio polls futures. The thread of a `spawn_blocking` call has none of them on its stack, and
/// blocks no runtime.
const POLLING_MODULES: [&str; 4] = [
    "tokio::runtime::context::",
    "tokio::runtime::park::",
    "tokio::runtime::runtime::",
    "tokio::runtime::scheduler::",
];

/// Whether this is tokio's panic message for a missing runtime.
pub(crate) fn needs_tokio(message: &str) -> bool {
    message.contains("context of a Tokio 1.x runtime")
}

/// Whether the simulation whose root task is named `root` blocks a tokio runtime. Call it only to explain a failure.
///
/// This crate links no runtime, so it can't ask tokio and looks at the call stack instead. That is slow, so the answer
/// is cached for all runs from one call site, such as those that shrink a schedule. The check finds nothing in a
/// stripped binary, but it only affects what is printed.
pub(crate) fn is_inside_tokio(root: &TaskName) -> bool {
    thread_local!(static LAST: RefCell<Option<(TaskName, bool)>> = const { RefCell::new(None) });
    let is_inside = LAST.try_with(|last| match &mut *last.borrow_mut() {
        Some((name, is_inside)) if name == root => *is_inside,
        last => {
            let stack = Backtrace::force_capture().to_string();
            let is_inside = POLLING_MODULES.iter().any(|module| stack.contains(module));
            *last = Some((root.clone(), is_inside));
            is_inside
        }
    });
    is_inside.unwrap_or(false)
}
