//! The figures of each stage, and their table.

use std::fmt;
use std::time::Duration;

use crate::format::name_cell;
use crate::pipeline::flow::link::StageOutline;
use crate::pipeline::flow::timing::Times;

/// Counters and times for one stage in a run.
///
/// A call is one item, or one batch, including its retries and its dead-letter sink. Every call is
/// timed from its first wait. The computation before that is estimated from a sample of the calls.
/// `map`, `filter`, `filter_map` and `flat_map` are not timed, so put slow computations in a
/// [`Blocking`](crate::pipeline::Blocking) stage.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StageReport {
    /// The stage's name. See [`named`](crate::pipeline::Builder::named).
    pub name: String,
    /// Items that the stage started to process. For a [`batch`](crate::pipeline::Builder::batch)
    /// stage, batches.
    pub taken: u64,
    /// Items that the stage returned.
    pub given: u64,
    /// Errors and panics, including for skipped items.
    pub errors: u64,
    /// The mean time per call.
    pub mean_latency: Duration,
    /// The time of the longest call.
    pub longest_latency: Duration,
    /// The age of the oldest call that was still running when the drain timed out or the run was
    /// [aborted](crate::pipeline::Run::abort_at_failure), or zero.
    pub oldest_call: Duration,
    /// The number of calls that the stage may run concurrently.
    pub concurrency: usize,
    /// The time spent in calls, and the time that was available for them.
    busy: Duration,
    available: Duration,
}

/// The busy share from which a stage can be the bottleneck.
const MIN_BOTTLENECK_SHARE: f64 = 0.5;

impl StageReport {
    /// Returns how much of its concurrency the stage used during the run, from 0 to 1.
    ///
    /// A stage with a concurrency of 8 and two calls running on average has a share of 0.25. Waiting
    /// for items, or for the next stage to take a result, doesn't count as busy.
    #[doc(alias = "utilization")]
    pub fn busy_share(&self) -> f64 {
        if self.available.is_zero() {
            return 0.0;
        }
        self.busy.div_duration_f64(self.available).min(1.0)
    }

    pub(crate) fn new(stage: &StageOutline) -> Self {
        Self {
            name: stage.name.clone(),
            taken: 0,
            given: 0,
            errors: 0,
            mean_latency: Duration::ZERO,
            longest_latency: Duration::ZERO,
            oldest_call: Duration::ZERO,
            concurrency: stage.concurrency,
            busy: Duration::ZERO,
            available: Duration::ZERO,
        }
    }

    pub(crate) fn set_times(&mut self, times: &Times) {
        let duration = |nanos| Duration::try_from_secs_f64(nanos / 1e9).unwrap_or(Duration::MAX);
        self.mean_latency = duration(times.busy / times.calls.max(1) as f64);
        // An estimated mean can exceed every call that was timed.
        self.longest_latency = times.longest.max(times.oldest).max(self.mean_latency);
        self.oldest_call = times.oldest;
        self.busy = duration(times.busy);
        self.available = duration(times.available);
    }
}

/// Returns the position of the busiest stage, unless even that one is mostly idle.
pub(crate) fn bottleneck(stages: &[StageReport]) -> Option<usize> {
    let shares = stages.iter().map(StageReport::busy_share).enumerate();
    let (position, share) = shares.max_by(|(_, a), (_, b)| a.total_cmp(b))?;
    (share >= MIN_BOTTLENECK_SHARE).then_some(position)
}

/// Displays stages with one line each.
pub(crate) struct StageTable<'a>(pub(crate) &'a [StageReport]);

const HEADINGS: [&str; 8] =
    ["stage", "taken", "given", "errors", "concurrency", "mean", "longest", "busy"];

impl fmt::Display for StageTable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let headings = HEADINGS.map(String::from);
        let rows: Vec<_> = self.0.iter().map(cells).collect();
        let widths = std::array::from_fn(|column| {
            let lengths = rows.iter().map(|row| row[column].chars().count());
            lengths.fold(HEADINGS[column].len(), usize::max)
        });

        write_row(f, &headings, widths)?;
        let bottleneck = bottleneck(self.0);
        for (position, (row, stage)) in rows.iter().zip(self.0).enumerate() {
            writeln!(f)?;
            write_row(f, row, widths)?;
            if bottleneck == Some(position) {
                f.write_str("  <- bottleneck")?;
            }
            if !stage.oldest_call.is_zero() {
                write!(f, "  (a call was dropped after {:.1?})", stage.oldest_call)?;
            }
        }
        Ok(())
    }
}

fn cells(stage: &StageReport) -> [String; 8] {
    let if_timed = |cell: String| if stage.busy.is_zero() { "-".to_owned() } else { cell };
    [
        name_cell(&stage.name),
        stage.taken.to_string(),
        stage.given.to_string(),
        stage.errors.to_string(),
        stage.concurrency.to_string(),
        if_timed(format!("{:.1?}", stage.mean_latency)),
        if_timed(format!("{:.1?}", stage.longest_latency)),
        if_timed(format!("{:.0}%", 100.0 * stage.busy_share())),
    ]
}

fn write_row(f: &mut fmt::Formatter<'_>, row: &[String; 8], widths: [usize; 8]) -> fmt::Result {
    write!(f, "{:<1$}", row[0], widths[0])?;
    row.iter().zip(widths).skip(1).try_for_each(|(cell, width)| write!(f, "  {cell:>width$}"))
}
