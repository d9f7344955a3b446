//! Records the alerts that a recipe prints.

use std::cell::RefCell;

pub(super) const NOTHING: [&str; 0] = [];

thread_local! {
    pub(super) static PRINTED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

macro_rules! eprintln {
    ($($argument:tt)+) => {
        $crate::monitoring::printed::PRINTED
            .with_borrow_mut(|lines| lines.push(format!($($argument)+)))
    };
}

/// Takes the alerts that have been printed, without their conditions.
pub(super) fn alerts() -> Vec<String> {
    PRINTED.take().iter().map(|line| line.split(':').next().unwrap().to_owned()).collect()
}
