//! The recorded spans of a profiler, and their summary.

use std::cmp::Reverse;
use std::fmt::{self, Write};
use std::num::NonZeroU64;
use std::time::Duration;

use mtaio_runtime::{Instant, TaskName};

use crate::causes::{MAX_NAME_BYTES, short_name};
use crate::format::name_cell;
use crate::sync::{SortedMap, sort_by_key};

/// Identifies a span of a profiler. Spans are numbered from 1 in the order they begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SpanId(pub(crate) u64);

impl SpanId {
    /// Returns the number.
    pub const fn number(self) -> u64 {
        self.0
    }
}

impl fmt::Display for SpanId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The recorded data of a span.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SpanRecord {
    /// The span's identifier.
    pub id: SpanId,
    /// The [mark](mtaio_runtime::Ambient::mark) of the ambient context within the span. Exemplars of
    /// histograms show it as their trace id.
    pub mark: NonZeroU64,
    /// The span that this one is part of.
    pub parent: Option<SpanId>,
    /// The span's name, cut at 200 bytes.
    pub name: TaskName,
    /// The time from [`trace`](crate::monitor::Span::trace) to the first poll, when the span begins.
    pub waited: Duration,
    /// When the span began.
    pub begun: Instant,
    /// When the span ended; for a running one, when the record was taken.
    pub ended: Instant,
    /// How the span ended.
    pub outcome: Outcome,
    /// The number of polls, including one in progress.
    pub polls: u64,
    /// The total time of the polls.
    pub busy: Duration,
    /// The time of the longest poll.
    pub longest_poll: Duration,
}

impl SpanRecord {
    /// Returns the time from beginning to end.
    pub fn took(&self) -> Duration {
        self.ended - self.begun
    }

    /// Returns the time between polls, when the span waited.
    pub fn idle(&self) -> Duration {
        self.took().saturating_sub(self.busy)
    }

    pub(super) fn add_poll(&mut self, took: Duration) {
        self.polls += 1;
        self.busy = self.busy.saturating_add(took);
        self.longest_poll = self.longest_poll.max(took);
    }
}

/// How a span ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Outcome {
    /// The span is still running.
    Running,
    /// The future or the function returned.
    Completed,
    /// The future was dropped before it completed.
    Dropped,
    /// The future or the function panicked.
    Panicked,
}

impl Outcome {
    /// Returns the name used in traces.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Completed => "completed",
            Self::Dropped => "dropped",
            Self::Panicked => "panicked",
        }
    }
}

/// Counters for a [`Profiler`](crate::monitor::Profiler)'s spans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProfilerStats {
    /// Running spans.
    pub running: usize,
    /// Finished spans that are retained.
    pub kept: usize,
    /// Finished spans that were evicted to make room for newer ones.
    pub dropped: u64,
}

/// Totals of a profiler's spans by name, the busiest first. It displays as a table.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Summary {
    /// One row for each name.
    pub names: Vec<NameSummary>,
}

/// Totals of all spans with one name, including running ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NameSummary {
    /// The name; `(others)` for all names after the first 1,000.
    pub name: String,
    /// The number of spans.
    pub spans: u64,
    /// The number of running spans.
    pub running: u64,
    /// The number of polls.
    pub polls: u64,
    /// The total time of the polls.
    pub busy: Duration,
    /// The total time between polls, when the spans waited.
    pub idle: Duration,
    /// The time of the longest poll.
    pub longest_poll: Duration,
    /// The time of the longest span.
    pub longest: Duration,
}

/// Cuts a long name. A short one, which is the usual case, costs no allocation.
pub(super) fn bounded(name: TaskName) -> TaskName {
    /// Fails when it is given more than this many bytes.
    struct Room(usize);

    impl Write for Room {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0 = self.0.checked_sub(text.len()).ok_or(fmt::Error)?;
            Ok(())
        }
    }

    let fits = write!(Room(MAX_NAME_BYTES), "{name}").is_ok();
    if fits { name } else { short_name(name).into() }
}

/// Adds a span to the row of its name.
pub(crate) fn add(names: &mut SortedMap<String, NameSummary>, span: &SpanRecord) {
    let mut name = span.name.to_string();
    if names.len() >= 1_000 && !names.contains_key(&name) {
        "(others)".clone_into(&mut name);
    }
    let row = names.get_or_insert_with(name, NameSummary::default);
    row.spans += 1;
    row.running += u64::from(span.outcome == Outcome::Running);
    row.polls = row.polls.saturating_add(span.polls);
    row.busy = row.busy.saturating_add(span.busy);
    row.idle = row.idle.saturating_add(span.idle());
    row.longest_poll = row.longest_poll.max(span.longest_poll);
    row.longest = row.longest.max(span.took());
}

impl Summary {
    pub(crate) fn new(mut names: SortedMap<String, NameSummary>, running: &[SpanRecord]) -> Self {
        running.iter().for_each(|span| add(&mut names, span));
        let named = names.into_iter().map(|(name, row)| NameSummary { name, ..row });
        let mut names: Vec<_> = named.collect();
        // The sort is stable, so ties stay in name order.
        sort_by_key(&mut names, |row| Reverse((row.busy, row.idle)));
        Self { names }
    }

    /// Returns the row of a name.
    pub fn get(&self, name: &str) -> Option<&NameSummary> {
        let name = short_name(name);
        self.names.iter().find(|row| row.name == name)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Vec::from_iter(self.names.iter().map(|row| name_cell(&row.name)));
        let width = names.iter().map(|name| name.chars().count()).max().unwrap_or(0).max(4);

        write!(f, "{:width$} {:>9} {:>9} {:>10}", "name", "spans", "running", "polls")?;
        for title in ["busy", "idle", "longest poll", "longest"] {
            write!(f, " {title:>14}")?;
        }
        for (row, name) in self.names.iter().zip(names) {
            let NameSummary { spans, running, polls, .. } = row;
            write!(f, "\n{name:width$} {spans:>9} {running:>9} {polls:>10}")?;
            for time in [row.busy, row.idle, row.longest_poll, row.longest] {
                write!(f, " {:>14}", format!("{time:.3?}"))?;
            }
        }
        Ok(())
    }
}
