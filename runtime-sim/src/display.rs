//! Prints a [`Failure`](crate::Failure).

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::time::Duration;

use mtaio_runtime::{Instant, Panic, TaskName};

use crate::failure::{Diagnosis, Finding, Inside, Shortest};
use crate::hint::Hint;
use crate::inside_tokio::needs_tokio;
use crate::trace::{Step, Why};

/// Limits on what is printed. A long list of steps is shortened in the middle.
const MAX_NAMES: usize = 20;
const MAX_PANICS: usize = 10;
/// If tasks of more names have the same panic, they share a line.
const MAX_NAMES_PER_PANIC: usize = 2;
const MAX_STEPS: usize = 40;
const FIRST_STEPS: usize = 10;
const MAX_REPLAY_CHARS: usize = 400;

impl Inside {
    pub(crate) fn print(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let finding = &self.finding;
        let (name, ..) = finding.diagnosis.words();
        write!(f, "mtaio-sim: {name} with ")?;
        match self.seed {
            Some(seed) => write!(f, "seed {seed}")?,
            None => write!(f, "a replay")?,
        }
        let (time, polls) = (time(finding.at), finding.polls);
        writeln!(f, ", at {time:?} of virtual time, after {polls} polls")?;

        // Panics come first, since they may be the cause of everything else.
        let failed = self.failed();
        if failed.diagnosis == Diagnosis::Panicked {
            failed.print_tasks(f)?;
            self.print_earlier_panics(f)?;
        } else {
            self.print_earlier_panics(f)?;
            failed.print_tasks(f)?;
        }
        if self.unrepeatable.is_some() {
            writeln!(f, "  that was one run of the seed, but its runs differ:")?;
            finding.print_tasks(f)?;
        }

        self.print_hints(f)?;
        if let Some(shortest) = &self.shortest {
            shortest.print(f)?;
        }
        self.print_replay_command(f)
    }

    fn print_replay_command(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  replay it: ")?;
        let Some(test) = &self.test else {
            return write!(f, "run the same code again, the seed is fixed");
        };
        let replay = self.shortest.as_ref().map(|shortest| shortest.replay.to_string());
        let variable = match (replay, self.seed) {
            // An empty replay is the FIFO schedule, so the seed is more useful.
            (Some(replay), _) if (1..=MAX_REPLAY_CHARS).contains(&replay.len()) => {
                format!("MTAIO_SIM_REPLAY={replay}")
            }
            (_, Some(seed)) => format!("MTAIO_SIM_SEED={seed}"),
            (Some(replay), None) => format!("MTAIO_SIM_REPLAY={replay}"),
            (None, None) => unreachable!("a run has a seed or a replay"),
        };
        match test {
            Some(test) => write!(f, "{variable} cargo test {test}"),
            None => write!(f, "set {variable} and run the same command"),
        }
    }

    fn print_earlier_panics(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let earlier = &self.report.earlier_panics;
        if earlier.is_empty() {
            return Ok(());
        }
        writeln!(f, "  earlier panics that were caught ({}):", earlier.len())?;
        print_panics(f, earlier.iter().map(|(task, panic)| (task, panic.message())))
    }

    fn print_hints(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut hints = self.finding.hints.clone();
        if self.finding.diagnosis == Diagnosis::Nondeterminism {
            hints.push(Hint::Nondeterminism);
        }

        let earlier = self.report.earlier_panics.iter().map(|(_, panic)| panic.message());
        let mut messages = self.failed().panics.iter().map(Panic::message).chain(earlier);
        if !hints.contains(&Hint::InsideTokio) && messages.any(needs_tokio) {
            hints.push(Hint::NeedsTokio);
        }
        hints.iter().try_for_each(|hint| writeln!(f, "  hint: {hint}"))
    }

    /// How the run itself has failed, even if another run has then behaved differently.
    fn failed(&self) -> &Finding {
        self.unrepeatable.as_ref().unwrap_or(&self.finding)
    }
}

impl Finding {
    /// Describes this failure in the report of a destructor that has panicked after it.
    pub(crate) fn as_cause_of_teardown(&self) -> String {
        let (name, _, label) = self.diagnosis.words();
        let tasks = Vec::from_iter(self.tasks.iter().take(MAX_NAMES).map(ToString::to_string));
        format!(
            "it was being dropped because the run had already failed: {name} ({label}: {})",
            tasks.join(", ")
        )
    }

    fn print_tasks(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, what, tasks) = self.diagnosis.words();
        writeln!(f, "  {what}")?;
        if let Some(detail) = &self.detail {
            writeln!(f, "  {detail}")?;
        }
        if self.diagnosis == Diagnosis::Panicked {
            return print_panics(f, self.tasks.iter().zip(self.panics.iter().map(Panic::message)));
        }
        list(f, tasks, &self.tasks)?;
        list(f, "pending timers, by the task that waits for them", &self.timers)
    }
}

/// Prints each panic once, with the number of times it occurs, in the order of the first occurrences.
fn print_panics<'a>(
    f: &mut fmt::Formatter<'_>,
    panics: impl Iterator<Item = (&'a TaskName, &'a str)>,
) -> fmt::Result {
    let messages = group(panics.map(|(task, message)| (message, task)));
    for (message, tasks) in messages.iter().take(MAX_PANICS) {
        let names = group(tasks.iter().map(|task| (task, ())));
        if names.len() > MAX_NAMES_PER_PANIC {
            let others = names.len() - 1;
            let who = format!("{} and {others} other tasks ({} times)", tasks[0], tasks.len());
            print_panic(f, &who, message)?;
            continue;
        }
        for (name, times) in names {
            match times.len() {
                1 => print_panic(f, name, message)?,
                times => print_panic(f, &format!("{name} ({times} times)"), message)?,
            }
        }
    }

    let hidden: usize = messages.iter().skip(MAX_PANICS).map(|(_, tasks)| tasks.len()).sum();
    if hidden > 0 {
        writeln!(f, "    and {hidden} more")?;
    }
    Ok(())
}

pub(crate) fn print_panic(
    f: &mut fmt::Formatter<'_>,
    task: &dyn fmt::Display,
    message: &str,
) -> fmt::Result {
    // Assertion messages span several lines.
    writeln!(f, "    - {task}: {}", message.replace('\n', "\n      "))
}

/// Collects the values of each key. The keys keep the order in which they first appear.
fn group<K: Copy + Eq + Hash, V>(pairs: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups = Vec::new();
    let mut places = HashMap::new();
    for (key, value) in pairs {
        let place = *places.entry(key).or_insert_with(|| {
            groups.push((key, Vec::new()));
            groups.len() - 1
        });
        groups[place].1.push(value);
    }
    groups
}

impl Shortest {
    fn print(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let deviations = match self.replay.len() {
            0 => "no deviation".to_owned(),
            1 => "1 deviation".to_owned(),
            count => format!("{count} deviations"),
        };
        match self.before {
            None => writeln!(f, "  steps, with {deviations} from the FIFO schedule:")?,
            Some((before, runs)) => writeln!(
                f,
                "  shortest failing schedule: {deviations} from FIFO (shrunk from {before} in {runs} runs)"
            )?,
        }
        let hidden = self.steps.len().saturating_sub(MAX_STEPS);
        let (mut skipped, mut eventful) = (0, 0);
        for (number, Step { at, task, why, events }) in self.steps.iter().enumerate() {
            if (FIRST_STEPS..FIRST_STEPS + hidden).contains(&number) {
                if events.is_empty() || eventful == MAX_STEPS {
                    skipped += 1;
                    continue;
                }
                eventful += 1;
            }
            if skipped > 0 {
                writeln!(f, "    .. {skipped} polls")?;
                skipped = 0;
            }
            write!(f, "    {:>4}. {:>9}  {task}", number + 1, format!("{:?}", time(*at)))?;
            match why {
                Why::First => writeln!(f)?,
                Why::Before(first) => writeln!(f, "  <- before {first}")?,
                Why::Spurious => writeln!(f, "  <- spurious poll")?,
                Why::Rescue => writeln!(f, "  (extra poll, to look for a lost wakeup)")?,
                Why::Cancelled => writeln!(f, "  <- dropped")?,
            }
            for event in events {
                writeln!(f, "    {:>15}  * {event}", "")?;
            }
        }
        if let Some(details) = &self.other_details {
            writeln!(f, "  with this schedule, the panic's message continues:")?;
            writeln!(f, "      {}", details.replace('\n', "\n      "))?;
        }
        Ok(())
    }
}

impl Diagnosis {
    /// Returns the diagnosis's name, a one-sentence explanation, and the heading for the task list.
    const fn words(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Deadlock => (
                "deadlock",
                "the scenario has not ended, and these tasks wait forever",
                "tasks that wait",
            ),
            Self::LostWakeup => (
                "lost wakeup",
                "what these tasks wait for has happened, but nothing woke them: an extra poll made \
                 them continue",
                "tasks that were not woken",
            ),
            Self::StaleWaker => (
                "stale waker",
                "what these tasks wait for has happened, but only a waker of an earlier poll was \
                 woken: an extra poll made them continue",
                "tasks whose old waker was woken",
            ),
            Self::Livelock => (
                "livelock",
                "the run exceeded a limit: either the scenario never ends, or it needs a higher limit",
                "tasks that kept running",
            ),
            Self::Leak => (
                "leak",
                "the scenario has ended and nothing else can run, but tasks or timers are left (no \
                 time passes after the end; `Explore::allow_leaks` allows them)",
                "tasks still alive",
            ),
            Self::Nondeterminism => (
                "nondeterminism",
                "the scenario depends on random numbers, time or threads from outside the \
                 simulation, so its seeds can't be replayed",
                "tasks concerned",
            ),
            Self::Panicked => ("panic", "panics:", ""),
        }
    }
}

fn time(at: Instant) -> Duration {
    Duration::from_nanos(at.as_nanos())
}

/// Prints each name once, with the number of times it occurs.
pub(crate) fn list(f: &mut fmt::Formatter<'_>, title: &str, names: &[TaskName]) -> fmt::Result {
    if names.is_empty() {
        return Ok(());
    }
    writeln!(f, "  {title} ({}):", names.len())?;
    let mut names: Vec<String> = names.iter().map(ToString::to_string).collect();
    names.sort_unstable();
    let groups: Vec<&[String]> = names.chunk_by(|a, b| a == b).collect();
    for group in groups.iter().take(MAX_NAMES) {
        match group {
            [name] => writeln!(f, "    - {name}")?,
            group => writeln!(f, "    - {} ({} times)", group[0], group.len())?,
        }
    }
    if groups.len() > MAX_NAMES {
        writeln!(f, "    and {} more names", groups.len() - MAX_NAMES)?;
    }
    Ok(())
}
