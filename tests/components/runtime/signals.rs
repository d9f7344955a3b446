//! `shutdown_signal` of the adapters. The last signal ends the process, so each test runs in a copy of it.

use std::pin::pin;
use std::process::{self, Command};
use std::time::Duration;
use std::{env, io, thread};

use futures_util::FutureExt;
use mtaio::CancellationToken;
use mtaio::supervisor::Supervisor;
use mtaio_test::process::this_binary;
use mtaio_test::{LONG, block_on, ms, watched};
use mtaio_tokio::{Tokio, shutdown_signal};

const IS_COPY: &str = "MTAIO_SIGNALS";
const DRAINED: &str = "the drain has ended";
const NEXT: &str = "the next future has ended";
/// A signal usually arrives within this time. The tests also pass if it takes longer.
const DELIVERY: Duration = Duration::from_millis(200);
const BOTH: &str = "both futures have ended";

/// Longer than the time in which Ctrl-C counts as a duplicate.
const LATER: Duration = Duration::from_millis(1_200);
const SURVIVED: &str = "the process is still running";

fn send(signal: &str) {
    let own = process::id().to_string();
    let sent = Command::new("kill").args([signal, &own]).status();
    assert!(sent.expect("`kill` should run").success());
}

fn terminate() {
    send("-TERM");
}

fn press_ctrl_c_until_the_process_ends() -> ! {
    loop {
        send("-INT");
        thread::park_timeout(DELIVERY);
    }
}

/// One signal completes all futures, even after one was dropped. Ctrl-C then ends the process, although
/// its only runtime thread is blocked.
fn signals_end_the_futures_and_then_the_process<F: Future<Output = ()>>(
    test: &'static str,
    signal: impl Fn() -> io::Result<F> + Send + 'static,
) {
    if env::var_os(IS_COPY).is_none() {
        let (text, code) = run_copy(test, "1");
        assert!(text.contains(BOTH) && code == Some(1), "{code:?}, {text}");
        return;
    }
    watched(test, move || {
        let signal = || signal().expect("the signal handler should install");
        drop(signal());
        let (one, other) = (signal(), signal());
        terminate();
        block_on(one);
        block_on(other);
        println!("{BOTH}");
        press_ctrl_c_until_the_process_ends()
    });
}

#[test]
fn on_tokio() {
    signals_end_the_futures_and_then_the_process("runtime::signals::on_tokio", shutdown_signal);
}

#[test]
fn on_smol() {
    signals_end_the_futures_and_then_the_process(
        "runtime::signals::on_smol",
        mtaio_smol::shutdown_signal,
    );
}

/// Runs `test` in a copy of the process, and returns what it printed and its exit code.
fn run_copy(test: &str, form: &str) -> (String, Option<i32>) {
    let mut copy = this_binary();
    let ended = copy.args(["--exact", test, "--nocapture"]).env(IS_COPY, form).output();
    let ended = ended.expect("the process should start");
    (String::from_utf8_lossy(&ended.stdout).into_owned(), ended.status.code())
}

#[test]
fn a_signal_that_finds_no_future_completes_the_next_and_ctrl_c_then_exits() {
    const TEST: &str =
        "runtime::signals::a_signal_that_finds_no_future_completes_the_next_and_ctrl_c_then_exits";
    match env::var(IS_COPY).as_deref() {
        Ok("tokio") => return watched(TEST, || signal_between_futures(shutdown_signal)),
        Ok(_) => return watched(TEST, || signal_between_futures(mtaio_smol::shutdown_signal)),
        Err(_) => {}
    }

    for runtime in ["tokio", "smol"] {
        let (text, code) = run_copy(TEST, runtime);
        assert!(text.contains(NEXT) && code == Some(1), "{runtime}: {code:?}, {text}");
    }
}

fn signal_between_futures<F: Future<Output = ()>>(signal: impl Fn() -> io::Result<F>) {
    let signal = || signal().expect("the signal handler should install");
    drop(signal());
    terminate();
    thread::park_timeout(DELIVERY);

    block_on(signal());
    println!("{NEXT}");
    press_ctrl_c_until_the_process_ends()
}

#[test]
fn a_repeated_sigterm_never_ends_the_process() {
    const TEST: &str = "runtime::signals::a_repeated_sigterm_never_ends_the_process";
    match env::var(IS_COPY).as_deref() {
        Ok("tokio") => return watched(TEST, || repeat_sigterm(shutdown_signal)),
        Ok(_) => return watched(TEST, || repeat_sigterm(mtaio_smol::shutdown_signal)),
        Err(_) => {}
    }

    for runtime in ["tokio", "smol"] {
        let (text, code) = run_copy(TEST, runtime);
        assert!(text.contains(SURVIVED) && code == Some(0), "{runtime}: {code:?}, {text}");
    }
}

fn repeat_sigterm<F: Future<Output = ()>>(signal: impl Fn() -> io::Result<F>) {
    let first = signal().expect("the signal handler should install");
    terminate();
    block_on(first);

    for delay in [LATER, DELIVERY] {
        terminate();
        thread::park_timeout(delay);
    }
    println!("{SURVIVED}");
}

#[test]
#[allow(clippy::disallowed_methods, reason = "signals arrive in real time")]
fn ctrl_c_ends_the_process_no_sooner_than_a_second_after_the_first_signal() {
    const TEST: &str =
        "runtime::signals::ctrl_c_ends_the_process_no_sooner_than_a_second_after_the_first_signal";
    if let Ok(runtime) = env::var(IS_COPY) {
        return watched(TEST, move || {
            let installed = match runtime.as_str() {
                "tokio" => shutdown_signal().map(drop),
                _ => mtaio_smol::shutdown_signal().map(drop),
            };
            installed.expect("the signal handler should install");
            press_ctrl_c_until_the_process_ends()
        });
    }

    for runtime in ["tokio", "smol"] {
        let start = std::time::Instant::now();
        let (text, code) = run_copy(TEST, runtime);
        assert_eq!(code, Some(1), "{runtime}: {text}");
        assert!(start.elapsed() >= ms(1_000), "{runtime}: duplicates should be ignored");
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "signals arrive in real time")]
fn a_duplicate_signal_does_not_complete_a_new_future() {
    const TEST: &str = "runtime::signals::a_duplicate_signal_does_not_complete_a_new_future";
    if env::var_os(IS_COPY).is_none() {
        let (text, code) = run_copy(TEST, "1");
        assert!(text.contains(NEXT) && code == Some(0), "{code:?}, {text}");
        return;
    }

    watched(TEST, || {
        let start = std::time::Instant::now();
        let first = shutdown_signal().expect("the signal handler should install");
        terminate();
        block_on(first);

        let mut second = pin!(shutdown_signal().expect("the signal handler should install"));
        while second.as_mut().now_or_never().is_none() {
            terminate();
            thread::park_timeout(DELIVERY);
        }
        assert!(start.elapsed() >= ms(1_000), "duplicates should be ignored");
        println!("{NEXT}");
    });
}

#[test]
fn a_drain_that_began_without_a_signal_survives_the_first_one() {
    const TEST: &str =
        "runtime::signals::a_drain_that_began_without_a_signal_survives_the_first_one";
    if let Ok(form) = env::var(IS_COPY) {
        return watched(TEST, move || drain_without_a_signal(form).expect("it should drain"));
    }

    for form in ["run_until", "cancel_on"] {
        let (text, code) = run_copy(TEST, form);
        assert!(text.contains(DRAINED) && code == Some(0), "{form}: {code:?}, {text}");
    }
}

/// Cancels the token, as a `preStop` hook would, and gets `SIGTERM` during the drain.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn drain_without_a_signal(form: String) -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    let hook = stop.clone();
    tasks.try_spawn_once("server", async move {
        hook.cancel();
        // The clock is paused, so every other task reacts to the token first.
        tokio::time::sleep(ms(1)).await;
        terminate();
        thread::park_timeout(DELIVERY);
        anyhow::Ok(())
    });

    if form == "run_until" {
        tasks.run_until(shutdown_signal()?, LONG).await?;
    } else {
        stop.cancel_on(&rt, shutdown_signal()?);
        tasks.run_until(stop.cancelled(), LONG).await?;
    }

    // This shows that the signal has arrived, and that the process has survived it.
    block_on(shutdown_signal()?);
    println!("{DRAINED}");
    Ok(())
}
