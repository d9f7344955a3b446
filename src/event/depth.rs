//! Stops nested emits before they overflow the stack.

use std::cell::Cell;
use std::{fs, thread};

/// The stack space that nested emits may always use, in bytes.
const SHALLOW: usize = 128 << 10;

/// The space to leave for one more handler and the error hook, if the end of the stack is known.
const RESERVE: usize = 64 << 10;

thread_local! {
    /// The nested emit polls currently running on this thread.
    static RUNNING: Cell<Running> = const { Cell::new(Running { depth: 0, begin: 0 }) };
    /// Looked up once, and only on a thread whose emits are deeply nested.
    static STACK_END: Option<usize> = stack_end();
}

#[derive(Clone, Copy)]
struct Running {
    depth: usize,
    /// The stack address at the outermost poll.
    begin: usize,
}

/// A running poll of an emit.
pub(super) struct Level {
    before: Running,
    stack: usize,
}

impl Level {
    pub(super) fn enter() -> Self {
        let here = stack_address();
        let before = RUNNING.get();
        let begin = if before.depth == 0 { here } else { before.begin };
        RUNNING.set(Running { depth: before.depth + 1, begin });
        Self { before, stack: begin.abs_diff(here) }
    }

    /// Returns the nesting depth if this emit would exceed the stack limit.
    pub(super) fn too_deep(&self) -> Option<usize> {
        (self.stack > SHALLOW && is_exhausted(self.stack)).then_some(self.before.depth)
    }
}

impl Drop for Level {
    fn drop(&mut self) {
        RUNNING.set(self.before);
    }
}

#[inline]
fn stack_address() -> usize {
    let local = 0_u8;
    (&raw const local).addr()
}

#[cold]
fn is_exhausted(used: usize) -> bool {
    let left = STACK_END.with(|end| stack_address().checked_sub((*end)?));
    used > max_stack() || left.is_some_and(|left| left < RESERVE)
}

/// The stack space that nested emits may use: half of a thread's usual stack.
fn max_stack() -> usize {
    if cfg!(target_family = "wasm") {
        // Only a quarter, because the engine's own call stack, which we can't see, fills up too.
        256 << 10
    } else if cfg!(windows) && is_main_thread() {
        512 << 10
    } else {
        1 << 20
    }
}

fn is_main_thread() -> bool {
    thread::current().name() == Some("main")
}

/// The lowest address of this thread's stack. Only Linux reveals it to safe code, and not for the
/// main thread, whose mapping grows on demand.
fn stack_end() -> Option<usize> {
    if !cfg!(target_os = "linux") || cfg!(miri) || is_main_thread() {
        return None;
    }

    let here = stack_address();
    let maps = fs::read_to_string("/proc/self/maps").ok()?;
    maps.lines().filter(|line| !line.ends_with("[stack]")).find_map(|line| {
        let (low, high) = line.split(' ').next()?.split_once('-')?;
        let low = usize::from_str_radix(low, 16).ok()?;
        let high = usize::from_str_radix(high, 16).ok()?;
        (low..high).contains(&here).then_some(low)
    })
}
