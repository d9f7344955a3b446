//! Permits, their futures and streams of changes have the auto traits, and stay small.

use std::panic::{RefUnwindSafe, UnwindSafe};

use mtaio::limit::{
    AcquireOwnedPermit, AcquirePermit, OwnedPermit, Permit, RateAcquire, WindowAcquire,
};
use mtaio::observable::{Changes, MapChanges};

type LimiterTypes<'a> = (
    Permit<'a>,
    OwnedPermit,
    AcquirePermit<'a>,
    AcquireOwnedPermit,
    RateAcquire<'a>,
    WindowAcquire<'a>,
);
type ChangeStreams = (Changes<u32>, MapChanges<String, u32>);

const fn is_thread_safe<T: Send + Sync + Unpin>() {}
const fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}

const _: () = {
    is_thread_safe::<LimiterTypes<'_>>();
    is_thread_safe::<ChangeStreams>();
    is_unwind_safe::<LimiterTypes<'_>>();
    is_unwind_safe::<ChangeStreams>();
};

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
