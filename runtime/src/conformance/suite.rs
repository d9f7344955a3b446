use std::any::type_name;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::task::Poll;
use std::thread;
use std::time::Duration;

use super::check::{Entry, Run, Scenario};
use super::{Capability, Check, Host, Nobody, Report, Verdict, checks};
use crate::{Detached, Panic, Runtime, RuntimeExt};

/// Selects the checks to run and a time limit for each.
///
/// Default: all checks, with 10 s each. Most take a few milliseconds; the limit is for those that
/// hang.
///
/// # Examples
///
/// The [module docs](super) show how to write the [`Host`].
///
/// ```
/// use mtaio_runtime::conformance::{Host, Suite};
///
/// fn check_timers(host: impl Host) {
///     let report = Suite::new().only("sleep_").only("reset_").run(host);
///     assert!(report.conforms(), "{report}");
/// }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a suite checks nothing until `run` or `verify` is called"]
pub struct Suite {
    patience: Duration,
    /// Prefixes of the selected names. If it is empty, all checks are selected.
    only: Vec<String>,
    /// Prefixes of the names that are left out.
    except: Vec<String>,
}

impl Suite {
    /// Creates a suite of all checks.
    pub const fn new() -> Self {
        Self { patience: Duration::from_secs(10), only: Vec::new(), except: Vec::new() }
    }

    /// Selects the checks whose names start with `prefix`: `"sleep_"` for a group, a full name for
    /// one check. Further calls add to the selection.
    pub fn only(mut self, prefix: impl Into<String>) -> Self {
        self.only.push(prefix.into());
        self
    }

    /// Excludes the checks whose names start with `prefix`. For example, exclude `"panic_"` on platforms where a panic
    /// aborts the process.
    pub fn except(mut self, prefix: impl Into<String>) -> Self {
        self.except.push(prefix.into());
        self
    }

    /// Sets the time limit of each check, in real time. Default: 10 s.
    ///
    /// A check that exceeds it fails. Its thread keeps running until the process ends.
    pub const fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// Runs the selected checks one at a time, each on its own thread and on a new runtime.
    ///
    /// # Panics
    ///
    /// If [`only`](Self::only) or [`except`](Self::except) was given a prefix that matches no check. Otherwise, a typo
    /// in `only` would select nothing, and the suite would pass on any runtime.
    #[track_caller]
    pub fn run<H: Host>(&self, host: H) -> Report {
        self.refuse_unknown_names(checks::all());
        self.run_entries(host, checks::entries())
    }

    /// Like [`run`](Self::run), for the [checks](super::network_checks) of [`Network`](crate::Network). Requires the
    /// `net` feature. The checks open sockets on the loopback interface only.
    ///
    /// # Panics
    ///
    /// If [`only`](Self::only) or [`except`](Self::except) was given a prefix that matches no network check.
    #[cfg(feature = "net")]
    #[track_caller]
    pub fn run_network<H: Host<Runtime: crate::Network>>(&self, host: H) -> Report {
        self.refuse_unknown_names(checks::network());
        self.run_entries(host, checks::network_entries())
    }

    /// Like [`run_network`](Self::run_network), but panics if a check failed. For tests.
    ///
    /// # Panics
    ///
    /// If a check failed, with the [`Report`] as the message. Also panics in the same cases as `run_network`.
    #[cfg(feature = "net")]
    #[track_caller]
    pub fn verify_network<H: Host<Runtime: crate::Network>>(&self, host: H) -> Report {
        verified(self.run_network(host))
    }

    fn run_entries<H: Host>(&self, host: H, entries: impl Iterator<Item = Entry<H>>) -> Report {
        let host = Arc::new(host);
        let entries = entries.filter(|entry| self.wants(&entry.check));
        let verdicts = entries.map(|entry| (entry.check, self.judge(&host, entry)));
        Report::new(type_name::<H>(), verdicts.collect())
    }

    /// Runs the selected checks one at a time in the current task, which must be running on `rt`. This needs no
    /// [`Host`], and never blocks the thread. `lacks` returns why the runtime lacks a capability, like [`Host::lacks`].
    ///
    /// Checks that start or shut down a runtime are skipped. The time limit is implemented as a sleep on `rt`, so it
    /// can't interrupt a check that blocks the thread.
    ///
    /// # Panics
    ///
    /// In the same cases as [`run`](Self::run).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the running check.
    pub async fn run_on<R: Runtime>(
        &self,
        rt: &R,
        lacks: impl Fn(Capability) -> Option<&'static str>,
    ) -> Report {
        self.refuse_unknown_names(checks::all());
        let entries = checks::entries::<Nobody<R>>();
        let mut verdicts = Vec::new();
        for Entry { check, run } in entries.filter(|entry| self.wants(&entry.check)) {
            let verdict = match (missing(&check, &lacks), run) {
                (Some(reason), _) => Verdict::NotApplicable(reason),
                (None, Run::Host(_)) => {
                    Verdict::NotApplicable("the suite runs inside of the runtime".to_owned())
                }
                (None, Run::Runtime(check)) => self.judge_on(rt, check).await,
            };
            verdicts.push((check, verdict));
        }
        Report::new(type_name::<R>(), verdicts)
    }

    async fn judge_on<R: Runtime>(&self, rt: &R, check: Scenario<R>) -> Verdict {
        let mut running = Detached::new(check(rt.clone()));
        let mut limit = pin!(rt.sleep(self.patience));
        let outcome = poll_fn(|cx| {
            let polled = catch_unwind(AssertUnwindSafe(|| Pin::new(&mut running).poll(cx)));
            match polled {
                Ok(Poll::Ready(outcome)) => {
                    Poll::Ready(outcome.map_err(|reason| reason.to_string()))
                }
                Ok(Poll::Pending) => limit.as_mut().poll(cx).map(|()| Err(hangs(self.patience))),
                Err(payload) => Poll::Ready(Err(format!("it panicked: {}", Panic::new(payload)))),
            }
        });
        outcome.await.map_or_else(Verdict::Failed, |()| Verdict::Passed)
    }

    /// Like [`run`](Self::run), but panics if a check failed. For tests.
    ///
    /// # Panics
    ///
    /// If a check failed, with the [`Report`] as the message. Also panics in the same cases as [`run`](Self::run).
    #[track_caller]
    pub fn verify<H: Host>(&self, host: H) -> Report {
        verified(self.run(host))
    }

    fn wants(&self, check: &Check) -> bool {
        let is_in = |prefixes: &[String]| {
            prefixes.iter().any(|prefix| check.name().starts_with(prefix.as_str()))
        };
        (self.only.is_empty() || is_in(&self.only)) && !is_in(&self.except)
    }

    #[track_caller]
    fn refuse_unknown_names(&self, known: impl Iterator<Item = Check> + Clone) {
        for (method, prefixes) in [("only", &self.only), ("except", &self.except)] {
            for prefix in prefixes {
                assert!(
                    known.clone().any(|check| check.name().starts_with(prefix.as_str())),
                    "`Suite::{method}` was given {prefix:?}: no check's name begins with that"
                );
            }
        }
    }

    fn judge<H: Host>(&self, host: &Arc<H>, entry: Entry<H>) -> Verdict {
        if let Some(reason) = missing(&entry.check, |capability| host.lacks(capability)) {
            return Verdict::NotApplicable(reason);
        }
        match run_with_time_limit(entry, Arc::clone(host), self.patience) {
            Ok(()) => Verdict::Passed,
            Err(reason) => Verdict::Failed(reason),
        }
    }
}

impl Default for Suite {
    fn default() -> Self {
        Self::new()
    }
}

/// Panics if a check has failed.
#[track_caller]
fn verified(report: Report) -> Report {
    assert!(report.conforms(), "{report}");
    report
}

/// Why a check does not apply to a runtime.
fn missing(check: &Check, lacks: impl Fn(Capability) -> Option<&'static str>) -> Option<String> {
    let mut needs = check.needs().iter();
    needs.find_map(|&needed| Some(format!("{} (needed: {needed})", lacks(needed)?)))
}

fn hangs(patience: Duration) -> String {
    format!("it hangs: no end within {patience:?}")
}

/// Runs a check with a time limit. A check that hangs or panics has failed.
fn run_with_time_limit<H: Host>(
    entry: Entry<H>,
    host: Arc<H>,
    patience: Duration,
) -> Result<(), String> {
    let (ended, end) = mpsc::channel();
    let thread = thread::Builder::new().name(entry.check.name().to_owned()).spawn(move || {
        let outcome = entry.run.on(&host);
        // Sending fails only after the time limit, when the receiver is gone.
        let _ = ended.send(outcome);
    });
    let thread =
        thread.map_err(|error| format!("could not start a thread for the check: {error}"))?;
    match end.recv_timeout(patience) {
        Ok(outcome) => outcome.map_err(|reason| reason.to_string()),
        Err(RecvTimeoutError::Timeout) => Err(hangs(patience)),
        Err(RecvTimeoutError::Disconnected) => match thread.join() {
            Ok(()) => Err("its thread ended without a result".to_owned()),
            Err(payload) => Err(format!("it panicked: {}", Panic::new(payload))),
        },
    }
}
