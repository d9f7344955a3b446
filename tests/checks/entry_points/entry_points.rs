//! Every entry point of the core takes a large future, and its own future can be spawned.

mod large_futures;
mod spawnable;
mod spawnable_lifetimes;
