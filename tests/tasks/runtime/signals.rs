//! `shutdown_signal` of the adapters. The last signal ends the process, so each test runs in a copy of it.

use std::future::Future;
use std::pin::pin;
use std::process::{self, Command};
use std::{env, io, thread};

use futures::future::OptionFuture;
use mtaio::CancellationToken;
use mtaio::supervisor::Supervisor;
use mtaio_test::process::this_binary;
use mtaio_test::{LONG, block_on, ms, watched};
use mtaio_tokio::{Tokio, shutdown_signal};

const IS_COPY: &str = "MTAIO_SIGNALS";
const DRAINED: &str = "the drain has ended";
const BOTH: &str = "both futures have ended";

fn terminate() {
    let own = process::id().to_string();
    let sent = Command::new("kill").args(["-TERM", &own]).status();
    assert!(sent.expect("`kill` should run").success());
}

/// One signal completes all futures, even after one was dropped. The next one ends the process, although
/// its only runtime thread is blocked.
fn signals_end_the_futures_and_then_the_process<F: Future<Output = ()>>(
    test: &'static str,
    signal: impl Fn() -> io::Result<F> + Send + 'static,
) {
    if env::var_os(IS_COPY).is_none() {
        let mut copy = this_binary();
        let ended = copy.args(["--exact", test, "--nocapture"]).env(IS_COPY, "1").output();
        let ended = ended.expect("the process should start");
        let text = String::from_utf8_lossy(&ended.stdout);
        assert!(text.contains(BOTH) && ended.status.code() == Some(1), "{ended:?}");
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
        terminate();
        thread::park_timeout(LONG);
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

/// The two forms that "Shutdown" recommends, and the two that it warns of.
#[test]
fn a_drain_survives_a_late_signal_only_if_its_future_is_kept() {
    const TEST: &str =
        "runtime::signals::a_drain_survives_a_late_signal_only_if_its_future_is_kept";
    if let Ok(form) = env::var(IS_COPY) {
        return watched(TEST, move || drain_without_a_signal(form).expect("it should drain"));
    }

    for (form, survives) in
        [("pinned", true), ("spare", true), ("run_until", false), ("cancel_on", false)]
    {
        let mut copy = this_binary();
        let ended = copy.args(["--exact", TEST, "--nocapture"]).env(IS_COPY, form).output();
        let ended = ended.expect("the process should start");
        let has_drained = String::from_utf8_lossy(&ended.stdout).contains(DRAINED);
        assert_eq!(has_drained, survives, "{form}: {ended:?}");
        assert_eq!(ended.status.code(), Some(i32::from(!survives)), "{form}: {ended:?}");
    }
}

/// Cancels the token, as a `preStop` hook would, and gets `SIGTERM` during the drain.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn drain_without_a_signal(form: String) -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    let is_kept = matches!(&*form, "pinned" | "spare");
    let hook = stop.clone();
    tasks.try_spawn_once("server", async move {
        hook.cancel();
        // The clock is paused, so every other task reacts to the token first.
        tokio::time::sleep(ms(1)).await;
        terminate();
        if !is_kept {
            thread::park_timeout(LONG);
        }
        anyhow::Ok(())
    });

    // A future that is kept completes at the signal, which shows that the process has survived it.
    match &*form {
        "pinned" => {
            let mut signal = pin!(shutdown_signal()?);
            tasks.run_until(&mut signal, LONG).await?;
            signal.await;
        }
        "run_until" => tasks.run_until(shutdown_signal()?, LONG).await?,
        _ => {
            stop.cancel_on(&rt, shutdown_signal()?);
            let spare = is_kept.then(shutdown_signal).transpose()?;
            tasks.run_until(stop.cancelled(), LONG).await?;
            OptionFuture::from(spare).await;
        }
    }
    println!("{DRAINED}");
    Ok(())
}
