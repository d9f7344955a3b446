//! Checks that a 32 KiB future runs on a 1 MiB stack, although a debug build copies it for each
//! wrapper.
//!
//! A scenario is `async fn scenario(rt: Tokio)`, and passes [`large`] to one entry point. It takes
//! only one, because an unoptimized function keeps a slot for every future that it awaits.
//!
//! To see how much stack each one needs, run the tests with `MTAIO_MEASURE_STACK=1` and
//! `--nocapture`.

use std::hint::black_box;
use std::process::Output;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::{env, future, thread};

pub use mtaio_tokio::Tokio;
use tokio::runtime::Builder;

use crate::process::this_binary;

const KIB: usize = 1024;

pub const FUTURE_SIZE: usize = 32 * KIB;

/// The promise is for x86-64 Linux. Frames have other sizes elsewhere, so those platforms get the
/// default of std's and tokio's threads.
const STACK_KIB: usize =
    if cfg!(all(target_os = "linux", target_arch = "x86_64")) { 1024 } else { 2048 };

/// Tells a child process the size of its stack.
const CHILD_STACK_KIB: &str = "MTAIO_CHILD_STACK_KIB";
const THREAD_NAME: &str = "small stack";

static RUNS: AtomicU32 = AtomicU32::new(0);

/// Declares a test for each scenario. It runs with `on_tokio`.
#[macro_export]
macro_rules! on_a_small_stack {
    ($($scenario:ident),+ $(,)?) => {$(
        mod $scenario {
            #[test]
            fn fits_on_a_small_stack() {
                $crate::stack::assert_fits(|| $crate::stack::on_tokio(super::$scenario));
            }
        }
    )+};
}

/// Holds a buffer of [`FUTURE_SIZE`] across an await, and returns `value`.
pub async fn large<T>(value: T) -> T {
    let mut buffer = [0_u8; FUTURE_SIZE];
    yield_once().await;
    black_box(&mut buffer);

    if thread::current().name() == Some(THREAD_NAME) {
        RUNS.fetch_add(1, Ordering::Relaxed);
    }
    value
}

/// How many [`large`] futures have completed on the small stack.
pub fn runs() -> u32 {
    RUNS.load(Ordering::Relaxed)
}

/// Runs a scenario and its tasks on this thread, in virtual time. Like `#[tokio::main]`, it
/// doesn't box the scenario first.
pub fn on_tokio<F: Future<Output = ()>>(scenario: impl FnOnce(Tokio) -> F) {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(scenario(Tokio::new(runtime.handle().clone()).unwrap()));
}

/// Asserts that `program` completes a [`large`] future on a small stack.
///
/// It reruns the current test in a child process, because an overflow aborts, and because glibc
/// would reuse the larger stack of an earlier thread.
pub fn assert_fits(program: fn()) {
    if let Ok(kib) = env::var(CHILD_STACK_KIB) {
        let size = kib.parse::<usize>().unwrap() * KIB;
        let small = thread::Builder::new().name(THREAD_NAME.into()).stack_size(size);
        small.spawn(program).unwrap().join().unwrap();
        assert!(runs() > 0, "a large future should have completed on the small stack");
        return;
    }

    let test = thread::current().name().expect("a test's thread has its name").to_owned();
    if env::var_os("MTAIO_MEASURE_STACK").is_some() {
        println!("{:>5} KiB for {test}", needed_kib(&test));
    }
    let output = rerun(&test, STACK_KIB);
    assert!(
        has_passed(&output),
        "it should pass with a stack of {STACK_KIB} KiB:\n{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
}

/// Finds the smallest stack on which `test` passes, in steps of 16 KiB and up to 8 MiB.
fn needed_kib(test: &str) -> usize {
    let sizes: Vec<usize> = (16..=8192).step_by(16).collect();
    let too_small = sizes.partition_point(|kib| !has_passed(&rerun(test, *kib)));
    *sizes.get(too_small).expect("it should pass with a stack of 8 MiB")
}

fn rerun(test: &str, stack_kib: usize) -> Output {
    let mut child = this_binary();
    child.args(["--exact", test, "--include-ignored"]).env(CHILD_STACK_KIB, stack_kib.to_string());
    child.output().unwrap()
}

/// The exit status isn't enough, since a name that matches no test succeeds too.
fn has_passed(output: &Output) -> bool {
    output.status.success() && String::from_utf8_lossy(&output.stdout).contains(" 1 passed")
}

fn yield_once() -> impl Future<Output = ()> {
    let mut has_yielded = false;
    future::poll_fn(move |cx| {
        if has_yielded {
            return Poll::Ready(());
        }
        has_yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}
