//! Durable steps, undoing them, and the crash test.

mod crash_test;
mod steps;
mod undo;
mod undo_edges;
