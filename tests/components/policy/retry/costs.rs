//! A first attempt that succeeds uses neither the clock nor a timer, and allocates nothing.

use std::hint::black_box;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use allocation_counter::measure;
use mtaio::policy::{Attempt, Retry, RetryBudget};
use mtaio::{DynRuntime, Runtime, RuntimeExt};
use mtaio_test::{Host, LONG, Probe, SmolGlobal, TokioCurrentThread, on_every_runtime};

use crate::policy::platform::mutex_allocations;
use crate::policy::retry::ms;

on_every_runtime!(seeds = 3; a_successful_first_attempt_never_calls_the_runtime);

async fn a_successful_first_attempt_never_calls_the_runtime<R: Runtime>(rt: R) {
    let rt = Probe::new(&rt);
    let budget = RetryBudget::builder(0.1).min_per_second(1).build().expect("valid settings");
    let retry = Retry::exponential(ms(1)).max_time(ms(1)).any_error().budget(&budget);
    let retry = retry.build().expect("valid settings");
    for _ in 0..100 {
        assert_eq!(retry.run(&rt, async |_: Attempt| Ok::<_, ()>(1)).await, Ok(1));
    }
    let asked = rt.counts();
    assert_eq!((asked.now, asked.sleep, asked.entropy, asked.other), (0, 0, 0, 0));

    // Shows that the count works.
    let failing = retry.run(&rt, async |_: Attempt| Err::<(), _>(())).await;
    assert!(failing.is_err() && rt.counts().now > 0);
}

/// Counts the allocations of a call whose first attempt succeeds, or is pending, fails, and is followed
/// by a backoff.
fn allocations<R: Runtime>(rt: &R, fails: bool) -> u64 {
    let retry = Retry::constant(LONG).any_error().build().expect("valid settings");
    let once = || {
        let mut run = pin!(retry.run(rt, async move |_: Attempt| {
            if fails {
                rt.yield_now().await;
                return Err(());
            }
            Ok(1)
        }));
        let mut cx = Context::from_waker(Waker::noop());
        let expected = if fails { Poll::Pending } else { Poll::Ready(Ok(1)) };
        assert!(black_box(run.as_mut()).poll(&mut cx) == expected);
        if fails {
            assert!(black_box(run.as_mut()).poll(&mut cx).is_pending());
        }
    };
    (0..100).map(|_| measure(once).count_total).min().expect("expected an item")
}

#[test]
fn a_success_allocates_nothing_and_a_backoff_only_its_runtime_check() {
    // A task, and a flag that it shares. An erased runtime boxes the task and the timer too.
    for (fails, expected) in [(false, [0, 0, 0]), (true, [2, 2, 4])] {
        let tokio = TokioCurrentThread::run(async |rt| allocations(&rt, fails));
        let smol = SmolGlobal::run(async |rt| allocations(&rt, fails));
        let erased = SmolGlobal::run(async |rt| allocations(&DynRuntime::new(&rt), fails));

        // The task's mutex counts only if this thread locks it before a worker thread does.
        let mutex = if fails { mutex_allocations() } else { 0 };
        let allowed = expected.map(|count| count..=count + mutex);
        let counts = [tokio, smol, erased];
        assert!(
            allowed.iter().zip(&counts).all(|(range, count)| range.contains(count)),
            "{counts:?} allocations, expected {allowed:?}"
        );
    }
}
