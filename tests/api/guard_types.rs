//! Permits, their futures and streams of changes keep what programs rely on: their traits,
//! variance, size and `Debug` output.

use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

use futures::Stream;
use mtaio::limit::{
    AcquireError, AcquireOwnedPermit, AcquirePermit, ConcurrencyLimiter, OwnedPermit, Permit, Rate,
    RateAcquire, RateLimiter, Window, WindowAcquire, WindowLimiter, WindowPermit,
};
use mtaio::observable::{Change, Changes, MapChange, MapChanges, Observable, ObservableMap};
use mtaio::{DynRuntime, Runtime};
use mtaio_sim::Sim;

#[expect(drop_bounds, reason = "a program may keep a guard in a `Box<dyn Drop>`")]
const fn is_guard<T: Debug + Drop + Send + Sync + Unpin>() {}
const fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}
const fn acquires<F: Future<Output = Result<P, AcquireError>>, P>() {}
const fn yields<S: Stream<Item = T>, T>() {}

const fn limiter_types_have_their_traits<R: Runtime>() {
    is_guard::<Permit<'_, R>>();
    is_guard::<OwnedPermit<R>>();
    is_guard::<AcquirePermit<'_, R>>();
    is_guard::<AcquireOwnedPermit<R>>();
    is_guard::<RateAcquire<'_, R>>();
    is_guard::<WindowAcquire<'_, R>>();

    acquires::<AcquirePermit<'_, R>, Permit<'_, R>>();
    acquires::<AcquireOwnedPermit<R>, OwnedPermit<R>>();
    acquires::<RateAcquire<'_, R>, ()>();
    acquires::<WindowAcquire<'_, R>, WindowPermit>();
}

const fn limiter_types_are_unwind_safe<R: Runtime + RefUnwindSafe>() {
    is_unwind_safe::<Permit<'_, R>>();
    is_unwind_safe::<OwnedPermit<R>>();
    is_unwind_safe::<AcquirePermit<'_, R>>();
    is_unwind_safe::<AcquireOwnedPermit<R>>();
    is_unwind_safe::<RateAcquire<'_, R>>();
    is_unwind_safe::<WindowAcquire<'_, R>>();
}

const fn change_streams_have_their_traits<K: Send + Sync, V: Send + Sync>() {
    is_guard::<Changes<V>>();
    is_guard::<MapChanges<K, V>>();

    yields::<Changes<V>, Change<V>>();
    yields::<MapChanges<K, V>, MapChange<K, V>>();
}

const _: () = {
    limiter_types_have_their_traits::<DynRuntime>();
    limiter_types_are_unwind_safe::<mtaio_tokio::CurrentTokio>();
    change_streams_have_their_traits::<String, u32>();
    is_unwind_safe::<Changes<u32>>();
    is_unwind_safe::<MapChanges<String, u32>>();
};

type Borrowing<'a> = (Permit<'a>, AcquirePermit<'a>, RateAcquire<'a>, WindowAcquire<'a>);

/// Compiles only if the types are covariant in their lifetime.
const _: for<'a> fn(Borrowing<'static>, &'a ()) -> Borrowing<'a> = |borrowing, ()| borrowing;

#[test]
fn permits_and_their_futures_stay_small() {
    let sizes = [
        ("Permit", size_of::<Option<Permit<'_>>>(), 32),
        ("OwnedPermit", size_of::<Option<OwnedPermit>>(), 32),
        ("AcquirePermit", size_of::<AcquirePermit<'_>>(), 120),
        ("AcquireOwnedPermit", size_of::<AcquireOwnedPermit>(), 120),
        ("RateAcquire", size_of::<RateAcquire<'_>>(), 120),
        ("WindowAcquire", size_of::<WindowAcquire<'_>>(), 120),
        ("Changes", size_of::<Changes<u32>>(), 32),
        ("MapChanges", size_of::<MapChanges<u32, u32>>(), 32),
    ];
    for (name, size, max) in sizes {
        assert!(size <= max, "`{name}` should take at most {max} bytes, but takes {size}");
    }
}

#[test]
fn debug_output_shows_the_weight_or_the_missed_changes() {
    let shown = Sim::run(0, async |rt| {
        let calls = ConcurrencyLimiter::new(&rt, 8)?;
        let rate = RateLimiter::new(&rt, Rate::per_second(10)?, 10)?;
        let window = WindowLimiter::new(&rt, Window::Fixed(Duration::from_secs(1)), 10)?;
        anyhow::Ok([
            format!("{:?}", calls.try_acquire_many(2)?),
            format!("{:?}", calls.try_acquire_many_owned(3)?),
            format!("{:?}", calls.acquire_many(4)),
            format!("{:?}", calls.acquire_many_owned(5)),
            format!("{:?}", rate.acquire_many(6)),
            format!("{:?}", window.acquire_many(7)),
            format!("{:?}", Observable::new(1).changes(1)?),
            format!("{:?}", ObservableMap::<u32, u32>::new().changes(1)?),
        ])
    });

    let expected = [
        "PermitOf { weight: 2, .. }",
        "PermitOf { weight: 3, .. }",
        "Acquire { weight: 4, .. }",
        "Acquire { weight: 5, .. }",
        "Acquire { weight: 6, .. }",
        "Acquire { weight: 7, .. }",
        "AllChanges { missed: 0, .. }",
        "AllChanges { missed: 0, .. }",
    ];
    assert_eq!(shown.unwrap(), expected);
}
