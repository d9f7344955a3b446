//! Task handles after the shutdown of the runtime. The conformance suite checks that all runtimes
//! shut down in the same way.

use std::assert_matches;
use std::future::pending;

use mtaio_runtime::{JoinError, RuntimeExt};
use mtaio_test::{
    Dyn, Host, Sim, SmolOwn, TokioCurrentThread, TokioMultiThread, block_on, watched,
};

fn tasks_can_be_dropped_detached_and_aborted<H: Host>() {
    let [dropped, detached, aborted] =
        H::run(|rt| async move { [(); 3].map(|()| rt.spawn(pending::<()>())) });
    let handle = dropped.abort_handle();
    drop(dropped);
    handle.abort();
    assert!(handle.is_finished());
    detached.detach();
    aborted.abort();
    let error = block_on(aborted).expect_err("the task should fail");
    assert_matches!(error, JoinError::RuntimeGone, "expected `RuntimeGone`, got {error:?}");
    assert!(error.is_runtime_gone() && !error.is_cancelled() && !error.is_panicked());
}

#[test]
fn tasks_can_be_dropped_detached_and_aborted_after_the_shutdown() {
    watched("tasks_can_be_dropped_detached_and_aborted_after_the_shutdown", || {
        tasks_can_be_dropped_detached_and_aborted::<TokioCurrentThread>();
        tasks_can_be_dropped_detached_and_aborted::<TokioMultiThread>();
        tasks_can_be_dropped_detached_and_aborted::<SmolOwn>();
        tasks_can_be_dropped_detached_and_aborted::<Sim>();
        tasks_can_be_dropped_detached_and_aborted::<Dyn<Sim>>();
    });
}
