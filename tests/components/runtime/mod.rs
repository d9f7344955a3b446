//! Tasks of `mtaio-runtime`, and methods that the adapters offer beyond the trait. Each scenario is
//! written once and runs on every runtime; the name of a failed test contains the runtime.
//!
//! The conformance suite, `mtaio_runtime::conformance`, checks what every adapter guarantees. Each
//! adapter has a test file `conformance.rs` that runs it.

#![allow(clippy::expect_used, reason = "a test may fail")]
#![allow(clippy::async_yields_async, reason = "these tests pass tasks and sleeps around")]

#[cfg(target_os = "linux")]
mod accepts;
mod adapter;
mod ambient;
#[cfg(target_os = "linux")]
mod backlog;
mod blocking;
mod cancel;
mod context;
mod detach_on_drop;
mod epoch;
#[cfg(target_os = "linux")]
mod lookups;
mod panics;
mod porting;
mod runtime_shutdown;
#[cfg(unix)]
mod signals;
mod soak;
mod task;
mod unwind;
