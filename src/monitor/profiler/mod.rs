//! The profiler, its recorded spans, and their export as a trace.

#[expect(clippy::module_inception, reason = "the type that the module is about")]
pub(super) mod profiler;
pub(super) mod span;
mod trace;
