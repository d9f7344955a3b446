//! Finds out whether a value holds all handles to some shared state, so that dropping the value
//! would lose that state.
//!
//! The handles can be anywhere in the value: in several stages, in several policies, or in a user's
//! wrapper. Only methods such as `InUse::is_in_use` reach them all, and those have no argument to
//! count in, so a thread-local does the counting.

use std::cell::RefCell;
use std::ptr;
use std::sync::Arc;

/// The addresses of some shared state, and of one handle to it.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Handle {
    state: usize,
    address: usize,
}

thread_local! {
    /// The handles that the running `count_handles` has seen.
    static SEEN: RefCell<Option<Vec<Handle>>> = const { RefCell::new(None) };
}

/// Calls `visit`, and counts the handles that it passes to [`owns_all_handles`]. A nested call adds
/// to the outer count.
pub(crate) fn count_handles<T>(visit: impl FnOnce() -> T) -> T {
    struct Reset;

    impl Drop for Reset {
        fn drop(&mut self) {
            SEEN.set(None);
        }
    }

    if SEEN.with_borrow(Option::is_some) {
        return visit();
    }

    SEEN.set(Some(Vec::new()));
    let _reset = Reset;
    visit()
}

/// Counts `handle`, and returns whether the component that is being checked has now shown all of
/// its clones. Outside a check, returns whether there are no clones.
pub fn owns_all_handles<T>(handle: &Arc<T>) -> bool {
    let this = Handle { state: Arc::as_ptr(handle).addr(), address: ptr::from_ref(handle).addr() };
    let count = SEEN.with_borrow_mut(|seen| {
        let Some(seen) = seen else { return 1 };
        if !seen.contains(&this) {
            seen.push(this);
        }
        seen.iter().filter(|other| other.state == this.state).count()
    });
    count >= Arc::strong_count(handle)
}
