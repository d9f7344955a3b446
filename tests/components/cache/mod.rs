//! The in-process cache, shared caches, and their codecs.

mod codec;
mod errors;
mod give_up;
mod hangs;
mod in_process;
mod max_refreshes;
mod shared;
mod task_locals;
