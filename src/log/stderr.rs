//! Reports a loss at exit to a program that has no subscriber. Nothing else is printed, because
//! other events can be frequent, and can quote the user's data.

use super::span::has_subscriber;
use crate::contain::{contain, discard};

/// Prints that `component` was dropped with `items`, unless a subscriber gets the same warning.
pub(crate) fn print_dropped(component: &'static str, items: usize) {
    print_loss(component, items, "await its `shutdown` first");
}

/// Like [`print_dropped`], with advice of the component's own.
#[cold]
pub(crate) fn print_loss(component: &'static str, items: usize, advice: &'static str) {
    let print = || {
        if !has_subscriber() {
            eprintln!("mtaio: a {component} was dropped with {items} pending item(s): {advice}");
        }
    };
    // Unlike a write to `stderr()`, `eprintln!` is captured in tests. It panics if that fails.
    contain(print).unwrap_or_else(discard);
}
