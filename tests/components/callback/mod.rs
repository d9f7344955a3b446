//! Each call of a callback gets its own clone of the captures. `tests/checks/ui` has the closures that
//! must not compile.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use mtaio::TaskExecutor;
use mtaio_sim::Sim;

#[test]
fn a_capture_in_an_arc_keeps_its_state_between_calls() {
    let total = Arc::new(AtomicU32::new(0));
    let shared = Arc::clone(&total);
    let add = async move |step: u32| Ok::<_, String>(shared.fetch_add(step, Ordering::SeqCst));

    Sim::run(0, async |rt| TaskExecutor::new(&rt).map([1, 2, 3], add).await).unwrap();
    assert_eq!(total.load(Ordering::SeqCst), 6);
}

/// The docs warn of this case, which the compiler doesn't catch.
#[test]
fn a_copy_value_that_an_async_block_changes_starts_over_at_every_call() {
    let mut owned = 10;
    let add = move |step: u32| async move {
        owned += step;
        Ok::<_, String>(owned)
    };

    let sums = Sim::run(0, async |rt| TaskExecutor::new(&rt).map([1, 2, 3], add).await);
    assert_eq!(sums.unwrap(), [11, 12, 13]);
}
