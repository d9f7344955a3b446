//! Allocations by a timeout. Only the calling thread's are counted.

use std::future::pending;
use std::hint::black_box;
use std::pin::pin;
use std::task::{Context, Waker};

use allocation_counter::measure;
use mtaio::time::timeout;
use mtaio::{DynRuntime, Runtime};
use mtaio_test::{Host, Sim, SmolGlobal, SmolOwn, TokioCurrentThread, TokioMultiThread};

use crate::time::HOUR;

/// Allocations of a timeout that is made, polled once while pending, and dropped.
///
/// Timers share a queue with other threads' timers, and some calls also reorganize that queue. The
/// minimum of many calls is the cost of the timeout itself.
fn allocations<R: Runtime>(rt: &R) -> u64 {
    let once = || {
        let mut late = pin!(timeout(rt, HOUR, pending::<()>()));
        let mut cx = Context::from_waker(Waker::noop());
        assert!(black_box(late.as_mut()).poll(&mut cx).is_pending());
    };
    (0..100).map(|_| measure(once).count_total).min().expect("expected an item")
}

fn static_and_erased<H: Host>() -> (u64, u64) {
    H::run(async |rt| (allocations(&rt), allocations(&DynRuntime::new(&rt))))
}

#[test]
fn a_static_timeout_allocates_nothing_and_an_erased_one_its_timer_if_the_clock_can_pause() {
    assert_eq!(static_and_erased::<TokioCurrentThread>(), (0, 1), "on single-threaded tokio");
    assert_eq!(static_and_erased::<TokioMultiThread>(), (0, 0), "on multi-threaded tokio");
    assert_eq!(static_and_erased::<SmolGlobal>(), (0, 0), "on the global smol executor");
    assert_eq!(static_and_erased::<SmolOwn>(), (0, 0), "on a dedicated smol executor");
}

/// The counter works: it sees an allocation.
#[test]
fn allocations_are_counted() {
    let (sim, erased) = static_and_erased::<Sim>();
    assert!(erased > sim, "{erased} allocations when type-erased, {sim} otherwise");
    assert_eq!(measure(|| drop(black_box(Box::new(1)))).count_total, 1);
}
