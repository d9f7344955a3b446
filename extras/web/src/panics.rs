use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Calls `f`, and ignores a panic. This has no effect where panics abort.
pub(crate) fn contain(f: impl FnOnce()) {
    // The destructor of the panic's payload may panic too.
    mem::forget(catch_unwind(AssertUnwindSafe(f)));
}
