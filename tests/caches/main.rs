//! The in-process cache, shared caches, and their codecs.

#[path = "../common/mod.rs"]
mod common;

mod codec;
mod in_process;
mod max_refreshes;
mod shared;
