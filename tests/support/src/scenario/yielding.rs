//! Checks that a loop lets other tasks run.

use std::pin::pin;

use futures_util::future::{Either, select};
use mtaio_runtime::{Runtime, RuntimeExt};

/// Runs an endless loop over something that is always ready, and returns as soon as another task has run.
/// A timeout around the loop would fire then, too.
pub async fn lets_others_run<R: Runtime>(rt: &R, endless: impl Future) {
    let other = rt.spawn(async {});
    match select(pin!(endless), other).await {
        Either::Left(_) => panic!("the loop should never end"),
        Either::Right((ran, _)) => ran.expect("the task should finish"),
    }
}
