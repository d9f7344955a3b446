use std::panic::resume_unwind;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, thread};

const LIMIT: Duration = Duration::from_mins(1);

/// The time limit, which is ten times as long in the soak and under an emulator.
fn limit() -> Duration {
    let is_emulated = env::var_os("MTAIO_EMULATOR").is_some();
    if super::is_soak() || is_emulated { LIMIT * 10 } else { LIMIT }
}

/// Runs `body` on its own thread, and fails with `name` if it hangs.
pub fn watched<T: Send + 'static>(name: &str, body: impl FnOnce() -> T + Send + 'static) -> T {
    let (ended, end) = mpsc::channel();
    let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
        let value = body();
        // Fails only after the time limit.
        let _ = ended.send(value);
    });
    let thread = thread.expect("the thread should start");
    match end.recv_timeout(limit()) {
        Ok(value) => value,
        Err(RecvTimeoutError::Timeout) => panic!("{name} did not finish within {:?}", limit()),
        Err(RecvTimeoutError::Disconnected) => match thread.join() {
            Ok(()) => unreachable!("the thread ended without a result"),
            Err(panic) => resume_unwind(panic),
        },
    }
}
