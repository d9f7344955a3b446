//! Tells the user what a slow run is doing.
//!
//! A periodic timer keeps a stuck scenario running until `Explore::max_polls`, which can take
//! minutes. The notice only reads the state, so the run stays the same.

use std::cell::Cell;
use std::fmt;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

use crate::display::{list, print_panic};
use crate::shared::State;
use crate::tasks::TaskId;

/// The real time after which a run is slow.
const SLOW: Duration = Duration::from_secs(10);
/// The number of scheduler steps between two readings of the real clock.
const STEPS_PER_CHECK: u32 = 100;
/// Elsewhere, as on `wasm32-unknown-unknown`, reading the real clock may panic.
const HAS_CLOCK: bool = cfg!(any(unix, windows, target_os = "wasi"));

/// The notice of one call of `run` or `explore`. All of the call's runs share it.
#[derive(Default)]
pub(crate) struct Notice {
    /// `None` for a replay.
    seed: Cell<Option<u64>>,
    /// Whether the seed has failed, and is being run again for its report.
    has_failed: Cell<bool>,
    timer: Cell<Timer>,
    steps: Cell<u32>,
}

#[derive(Clone, Copy, Default)]
enum Timer {
    /// The run is too short so far to read the clock.
    #[default]
    NotStarted,
    Started(Instant),
    Printed,
}

impl Notice {
    /// Starts to time a new run, so that many fast runs don't add up to a slow one.
    pub(crate) fn begin_run(&self, seed: u64) {
        self.seed.set(Some(seed));
        self.steps.set(0);
        if let Timer::Started(_) = self.timer.get() {
            self.timer.set(Timer::NotStarted);
        }
    }

    /// Notes that the run has failed. The runs that confirm and shrink the failure add to its time.
    pub(crate) fn note_failure(&self) {
        self.has_failed.set(true);
    }

    /// Counts a step of the scheduler. Returns true at most once.
    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        let steps = (self.steps.get() + 1) % STEPS_PER_CHECK;
        self.steps.set(steps);
        HAS_CLOCK && steps == 0 && self.check_clock()
    }

    #[cold]
    #[expect(clippy::disallowed_methods, reason = "it measures how long the user has waited")]
    fn check_clock(&self) -> bool {
        match self.timer.get() {
            Timer::NotStarted => self.timer.set(Timer::Started(Instant::now())),
            Timer::Started(start) if start.elapsed() >= SLOW => {
                self.timer.set(Timer::Printed);
                return true;
            }
            Timer::Started(_) | Timer::Printed => {}
        }
        false
    }

    #[cold]
    pub(crate) fn print(&self, state: &State, now: mtaio_runtime::Instant) {
        let text = Text { notice: self, state, now }.to_string();
        // The test harness would hold back `eprintln!` until the test has ended.
        let _ = io::stderr().write_all(text.as_bytes());
    }
}

struct Text<'a> {
    notice: &'a Notice,
    state: &'a State,
    now: mtaio_runtime::Instant,
}

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { notice, state, now } = self;
        let thread = thread::current();
        let test = thread.name().unwrap_or("a simulation");
        write!(f, "\nmtaio-sim: `{test}` is still running ")?;
        match notice.seed.get() {
            Some(seed) => write!(f, "with seed {seed}")?,
            None => write!(f, "with a replay")?,
        }
        let time = Duration::from_nanos(now.as_nanos());
        write!(f, ", at {time:?} of virtual time, ")?;
        writeln!(f, "after {} of at most {} polls", state.polls, state.settings.max_polls)?;
        if notice.has_failed.get() {
            writeln!(f, "  the seed has failed, and is being run again for the report")?;
        }

        if let Some((task, message)) = &state.first_panic {
            writeln!(f, "  first panic:")?;
            print_panic(f, task, message)?;
        }

        let half = state.polls / 2;
        let names = |ids: Vec<TaskId>| {
            Vec::from_iter(ids.into_iter().filter_map(|id| state.tasks.name(id)))
        };
        list(f, "tasks that wait", &names(state.tasks.waiting_since(half)))?;
        list(f, "tasks that keep running", &names(state.tasks.polled_after(half)))?;
        writeln!(
            f,
            "  hint: if it should have ended by now, `Explore::max_time` makes it fail early"
        )
    }
}
