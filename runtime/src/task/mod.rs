//! The task: one implementation for every runtime, built on `spawn_detached` alone.
//!
//! Dropping, detaching, aborting, panics and the end of the runtime are handled here, so they can't
//! differ between runtimes. On smol, for example, awaiting its own task after shutdown panics.

mod blocking;
mod error;
mod future;
mod handle;
mod new_task;
mod panic_log;
mod shared;
mod yield_now;

pub use self::error::{JoinError, Panic};
pub use self::handle::{AbortHandle, Task};
pub use self::new_task::NewTask;
pub use self::panic_log::{LoggedPanic, PanicLog};
pub use self::yield_now::YieldNow;
