//! Runs a scenario under each scheduler and seed, and reports the first failure.
//!
//! A panic in a scenario must not unwind: mtaio would catch it, and destructors would switch
//! threads on the way. So each test runs again in a child process, which exits from its panic hook.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::error::Error;
use std::ops::Range;
use std::process::{self, Command};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{env, panic, thread};

use shuttle::scheduler::{PctScheduler, RandomScheduler, Scheduler};
use shuttle::{Config, FailurePersistence, Runner};

use crate::runtime::Rt;
use crate::threads::block_on;

pub type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

type Scenario = &'static (dyn Fn() + Send + Sync);

/// The variable that selects the seeds: a number, or a range such as `0..100`.
const SEEDS: &str = "MTAIO_THREAD_SEEDS";

/// The variable that marks the child process.
const IS_CHILD: &str = "MTAIO_THREAD_CHILD";

/// The number of schedules per seed and scheduler.
const SCHEDULES: usize = 1_000;

/// A seed takes seconds, so after this much time, the OS thread must be blocked.
const STALLED: Duration = Duration::from_mins(5);

/// The seed that the child process is exploring.
static SEED: AtomicU64 = AtomicU64::new(0);

/// Runs `scenario` under many thread schedules. Call it once per test.
///
/// # Panics
///
/// If, in any schedule, the scenario returns an error, a thread panics, or a thread never ends.
#[track_caller]
pub fn check(scenario: impl AsyncFn(Rt) -> Result + Send + Sync + 'static) {
    // The test harness names each thread after its test.
    let test = thread::current().name().expect("expected a test's thread").to_owned();

    if env::var_os(IS_CHILD).is_some() {
        let run = move || block_on(scenario(Rt::new())).expect("the scenario should succeed");
        explore(test, Box::leak(Box::new(run)));
    }

    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--exact", &test, "--include-ignored", "--nocapture"]).env(IS_CHILD, "1");
    let output = child.output().expect("the test binary should start");
    assert!(
        output.status.success(),
        "the scenario failed ({})\n{}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
}

fn explore(test: String, scenario: Scenario) -> ! {
    let seeds = seeds();
    exit_on_panic(test);
    thread::spawn(watch_for_stalls);

    for seed in seeds {
        SEED.store(seed, Ordering::Relaxed);
        // Random schedules rarely let one thread run far ahead of another. PCT (probabilistic
        // concurrency testing) does, and preempts threads `depth - 1` times.
        run(scenario, RandomScheduler::new_from_seed(seed, SCHEDULES));
        for depth in [3, 8] {
            run(scenario, PctScheduler::new_from_seed(seed, depth, SCHEDULES));
        }
    }
    process::exit(0)
}

fn run(scenario: Scenario, scheduler: impl Scheduler + 'static) {
    let mut config = Config::new();
    config.stack_size = 512 << 10;
    config.failure_persistence = FailurePersistence::None;
    Runner::new(scheduler, config).run(scenario);
}

fn seeds() -> Range<u64> {
    let Ok(text) = env::var(SEEDS) else { return 0..1 };
    let parse = || match text.split_once("..") {
        Some((start, end)) => Some(start.parse().ok()?..end.parse().ok()?),
        None => text.parse().ok().and_then(|seed: u64| Some(seed..seed.checked_add(1)?)),
    };

    parse().filter(|seeds| !seeds.is_empty()).unwrap_or_else(|| {
        panic!("{SEEDS} is {text:?}, expected a seed such as 7, or a range such as 0..100")
    })
}

fn exit_on_panic(test: String) {
    // Shuttle installs a hook during its first run. Let it do that now, so that ours replaces it.
    run(&|| {}, RandomScheduler::new_from_seed(0, 1));

    panic::set_hook(Box::new(move |panic| {
        eprintln!("{panic}");
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            eprintln!("{backtrace}");
        }

        let seed = SEED.load(Ordering::Relaxed);
        let cargo = "cargo test --manifest-path tests/sweeps/threads/Cargo.toml";
        eprintln!("\nTo replay it, run:\n    {SEEDS}={seed} {cargo} -- --exact {test}");
        process::exit(1);
    }));
}

#[expect(clippy::disallowed_methods, reason = "this thread is outside shuttle")]
fn watch_for_stalls() {
    loop {
        let seed = SEED.load(Ordering::Relaxed);
        thread::sleep(STALLED);
        let is_stalled = SEED.load(Ordering::Relaxed) == seed;
        assert!(!is_stalled, "no progress in {STALLED:?}; did threads switch under a real lock?");
    }
}
