//! `std`, except that shuttle may switch threads around each use of a mutex or an atomic.

mod atomic;
mod local;
mod mutex;

pub use std::*;

#[doc(hidden)]
pub use shuttle;

pub use crate::local::LocalKey;
pub use crate::shuttle_thread_local as thread_local;

pub mod prelude {
    pub mod rust_2024 {
        pub use std::prelude::rust_2024::*;

        pub use crate::shuttle_thread_local as thread_local;
    }
}

pub mod sync {
    pub use std::sync::*;

    pub use crate::mutex::{Mutex, MutexGuard};

    pub mod atomic {
        pub use std::sync::atomic::{Ordering, fence};

        pub use crate::atomic::*;
    }
}

/// Lets shuttle switch to another thread.
fn switch() {
    // `yield_now` would also lower this thread's priority in the PCT scheduler.
    shuttle::thread::sleep(time::Duration::ZERO);
}

/// Switches threads *after* an operation. What comes next may use an `Arc` or an `AtomicWaker`,
/// which shuttle can't see.
struct SwitchOnDrop;

impl Drop for SwitchOnDrop {
    fn drop(&mut self) {
        switch();
    }
}
