//! Each call of a callback gets its own clone of the captures. `tests/ui` has the closures that
//! must not compile.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use mtaio::TaskExecutor;
use mtaio_sim::Sim;

#[test]
fn an_owned_capture_starts_over_at_every_call_but_an_arc_keeps_its_state() {
    let total = Arc::new(AtomicU32::new(0));
    let shared = Arc::clone(&total);
    let mut owned = 10;
    let add = async move |step: u32| {
        owned += step;
        shared.fetch_add(step, Ordering::SeqCst);
        Ok::<_, String>(owned)
    };

    let sums = Sim::run(0, async |rt| TaskExecutor::new(&rt).map([1, 2, 3], add).await);
    assert_eq!(sums.unwrap(), [11, 12, 13]);
    assert_eq!(total.load(Ordering::SeqCst), 6);
}
