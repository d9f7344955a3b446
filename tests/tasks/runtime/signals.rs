//! `shutdown_signal` of the adapters. The last signal ends the process, so each test runs in a copy of it.

use std::future::Future;
use std::process::{self, Command};
use std::{env, io, thread};

use mtaio_test::process::this_binary;
use mtaio_test::{LONG, block_on, watched};

const IS_COPY: &str = "MTAIO_SIGNALS";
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
    signals_end_the_futures_and_then_the_process(
        "runtime::signals::on_tokio",
        mtaio_tokio::shutdown_signal,
    );
}

#[test]
fn on_smol() {
    signals_end_the_futures_and_then_the_process(
        "runtime::signals::on_smol",
        mtaio_smol::shutdown_signal,
    );
}
