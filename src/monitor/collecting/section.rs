//! Tables that other crates add to the live page.

use std::sync::Arc;

use crate::sync::SortedSet;

/// A table on the [live page](crate::monitor::Page) for your own kind of component, with one row per component.
///
/// Report the component's metrics [within the section](crate::monitor::Collection::section). Each row is named after the last
/// label of its series, with `name` ordered first and `key` last.
///
/// # Examples
///
/// ```
/// use mtaio::monitor::{Collection, Registry, Section, Stats};
///
/// struct Mailbox {
///     unread: u64,
///     received: u64,
/// }
///
/// const MAILBOXES: Section = Section::new("Mailboxes", "app_unread_mails")
///     .columns(&[("Unread", "app_unread_mails"), ("Received", "app_mails_total")]);
///
/// impl Stats for Mailbox {
///     fn tell(&self, metrics: &mut Collection) {
///         metrics.section(&MAILBOXES, |metrics| {
///             metrics.gauge("app_unread_mails", "Unread mails.", &[], self.unread as f64);
///             metrics.counter("app_mails_total", "Received mails.", &[], self.received);
///         });
///     }
/// }
///
/// let registry = Registry::new();
/// registry.watch("ada", || Mailbox { unread: 2, received: 7 })?;
/// assert!(registry.render().contains("app_unread_mails{name=\"ada\"} 2\n"));
/// # Ok::<(), mtaio::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Section {
    pub(crate) title: &'static str,
    /// The metric that is drawn over time.
    pub(crate) trend: &'static str,
    pub(crate) columns: &'static [(&'static str, &'static str)],
}

impl Section {
    /// Creates a section with this title. `trend` is the metric that is drawn over time.
    ///
    /// Sections with the same title are merged.
    pub const fn new(title: &'static str, trend: &'static str) -> Self {
        Self { title, trend, columns: &[] }
    }

    /// Sets the columns, as pairs of title and metric name. A gauge is formatted according to its name's suffix
    /// (`_seconds`, `_bytes`, `_ratio`), and a counter is shown as a per-second rate.
    pub const fn columns(mut self, columns: &'static [(&'static str, &'static str)]) -> Self {
        self.columns = columns;
        self
    }
}

/// A section, and the metrics that were reported within it.
#[derive(Clone, Debug)]
pub(crate) struct Shown {
    pub(crate) section: Section,
    pub(crate) metrics: SortedSet<Arc<str>>,
}
