//! Records the alerts that a recipe prints.

use std::cell::RefCell;

use mtaio::monitor::{Alert, Monitor, MonitorBuilder, Registry, Rule};
use mtaio_tokio::StrictTokio;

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

/// Starts a monitor that prints the alerts of `rules`, as the page's first one does.
pub(super) fn monitor(registry: &Registry, rules: impl IntoIterator<Item = Rule>) -> Monitor {
    let monitor = Monitor::builder(&StrictTokio).without_system().registry(registry);
    let monitor = rules.into_iter().fold(monitor, MonitorBuilder::rule);
    monitor.on_alert(async |alert: &Alert| eprintln!("{alert}")).start().unwrap()
}
