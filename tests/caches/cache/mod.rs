//! The in-process cache, shared caches, and their codecs.

mod codec;
mod in_process;
mod max_refreshes;
mod shared;
