//! Problems that a service's components report and the live page lists.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::Instant;

use crate::format::Isolated;
use crate::monitor::alerts::alert::Severity;
use crate::monitor::metrics::labels::Labels;

/// Something that needs attention now, such as a circuit breaker that is open. The
/// [live page](crate::monitor::Page) lists it first, and [`Page::problems`](crate::monitor::Page::problems) returns it.
///
/// mtaio's components report their problems along with their metrics. Report problems in your own components with
/// [`Collection::problem`](crate::monitor::Collection::problem), each time the registry is read:
///
/// | the problem is | use | it ends |
/// | --- | --- | --- |
/// | a state, such as "is unreachable" | [`new`](Self::new) | with the first reading that doesn't report it |
/// | events that are counted, such as "drops items" | [`counted`](Self::counted) | a minute after the page has noticed the last event |
/// | a value that should come down again, such as a delay | [`rising`](Self::rising) | when the value stops rising |
///
/// Write the text so that it follows the component's name, as in "payments *is unreachable*".
///
/// # Examples
///
/// ```
/// use mtaio::monitor::{Collection, Page, Problem, Registry, Severity};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let registry = Registry::new();
/// registry.register(|metrics: &mut Collection| {
///     let (dead, lost) = (3, 12); // Numbers of your program.
///     metrics.labelled("name", "mails", |metrics| {
///         metrics.gauge("app_dead_letters", "Undeliverable emails.", &[], dead.into());
///         if dead > 0 {
///             metrics.problem(Problem::new(Severity::Warning, "has dead letters").detail(dead));
///         }
///         metrics.problem(Problem::counted(Severity::Critical, "loses mails", lost));
///     });
/// })?;
///
/// let page = Page::new(&rt, "shop", &registry);
/// let problems: Vec<_> = page.problems().iter().map(ToString::to_string).collect();
/// assert_eq!(problems, ["mails loses mails: 12", "mails has dead letters: 3"]);
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap();
/// ```
#[doc(alias("health", "attention", "degraded"))]
#[derive(Clone, Debug)]
#[must_use = "a problem does nothing until it is reported to a `Collection`"]
pub struct Problem {
    pub(crate) severity: Severity,
    pub(crate) text: Cow<'static, str>,
    pub(crate) detail: Option<Box<str>>,
    pub(crate) measure: Measure,
    pub(crate) lasting: Duration,
    /// Whether past events remain a problem after they stop occurring, because they haven't been dealt with.
    pub(crate) stays: bool,
    pub(crate) since: Option<Instant>,
    /// The component's labels.
    pub(crate) labels: Labels,
    /// One of the component's metrics, which the page uses to find the component's section.
    pub(crate) metric: Arc<str>,
    /// How many events there were since `since`.
    pub(crate) events: Option<u64>,
}

/// Identifies a problem across readings: its metric, its labels and its text.
pub(super) type Id = (Arc<str>, Labels, Cow<'static, str>);

/// Determines whether a problem is active.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Measure {
    /// Active as long as it is reported.
    State,
    /// Active while this total is growing.
    Count(u64),
    /// Active while this value is rising.
    Level(f64),
}

/// The maximum length of a problem's text, in characters. The text may contain a name that a peer chose.
const MAX_TEXT_LEN: usize = 200;

impl Problem {
    /// Creates a problem that lasts as long as it is reported. `text` is displayed after the component's name.
    pub fn new(severity: Severity, text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            severity,
            text: match text.into() {
                Cow::Borrowed(text) => Cow::Borrowed(text),
                Cow::Owned(text) => Cow::Owned(shorten(&text).into()),
            },
            detail: None,
            measure: Measure::State,
            lasting: Duration::ZERO,
            stays: false,
            since: None,
            labels: Labels::NONE,
            metric: Arc::default(),
            events: None,
        }
    }

    /// Creates a problem that lasts as long as events keep occurring. `total` is the number of events since the
    /// component started. Keep reporting it even while no events occur.
    ///
    /// The page shows how many events occurred and when they started. The problem ends a minute
    /// after the page has noticed the last event.
    pub fn counted(severity: Severity, text: impl Into<Cow<'static, str>>, total: u64) -> Self {
        Self { measure: Measure::Count(total), ..Self::new(severity, text) }
    }

    /// Creates a problem that lasts while a value is rising, such as the age of the oldest job or the length of a
    /// queue. Keep reporting it even while the value is low.
    ///
    /// A value counts as rising if its per-minute minimum has increased for three consecutive minutes. A value that
    /// merely fluctuates is therefore not a problem.
    pub fn rising(severity: Severity, text: impl Into<Cow<'static, str>>, value: f64) -> Self {
        Self { measure: Measure::Level(value), ..Self::new(severity, text) }
    }

    /// Adds a detail that may change while the problem lasts, such as a number or an error. It is displayed after the
    /// text, separated by a colon.
    pub fn detail(mut self, detail: impl fmt::Display) -> Self {
        self.detail = Some(shorten(&detail.to_string()).into());
        self
    }

    /// Shows the problem only once it has lasted for `time`. Default: 0, immediately.
    pub const fn lasting(mut self, time: Duration) -> Self {
        self.lasting = time;
        self
    }

    /// Keeps counted events listed while `is_open` is true, even if no more occur. Use it for things that someone must
    /// deal with, such as dead letters.
    pub const fn stays_while(mut self, is_open: bool) -> Self {
        self.stays = is_open;
        self
    }

    /// Sets when the problem began, if the component knows it. Default: the first reading that reported it.
    pub const fn began(mut self, at: Instant) -> Self {
        self.since = Some(at);
        self
    }

    /// Returns how urgent the problem is.
    pub const fn severity(&self) -> Severity {
        self.severity
    }

    /// Returns the component's labels, such as `name` and `key`.
    pub const fn labels(&self) -> &Labels {
        &self.labels
    }

    /// Returns when the problem began. `None` if it was already present at the first reading.
    pub const fn since(&self) -> Option<Instant> {
        self.since
    }

    pub(super) fn id(&self) -> Id {
        (Arc::clone(&self.metric), self.labels.clone(), self.text.clone())
    }
}

/// The component's name, the text, and the detail: `mails drops items: 12`.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.labels.get("name");
        let others = self.labels.iter().filter(|(label, _)| *label != "name");
        for name in name.into_iter().chain(others.map(|(_, value)| value)) {
            write!(f, "{} ", Isolated(name))?;
        }
        write!(f, "{}", Isolated(&self.text))?;
        match (&self.detail, self.events) {
            (Some(detail), _) => write!(f, ": {}", Isolated(detail)),
            (None, Some(events)) => write!(f, ": {events}"),
            (None, None) => Ok(()),
        }
    }
}

fn shorten(text: &str) -> &str {
    text.char_indices().nth(MAX_TEXT_LEN).map_or(text, |(end, _)| &text[..end])
}
