//! What a program's user can observe, as lines of `TIME KIND DETAIL`.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display};

use mtaio::{Instant, Runtime};

use crate::world::World;

#[derive(Default)]
pub(crate) struct History {
    lines: Vec<String>,
    successes: BTreeMap<String, u32>,
    deliveries: BTreeMap<String, u32>,
}

impl Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        self.successes.iter().try_for_each(|(what, n)| writeln!(f, "- successes {what} {n}"))?;
        self.deliveries.iter().try_for_each(|(what, n)| writeln!(f, "- deliveries {what} {n}"))
    }
}

impl World {
    /// Adds a line to the history. `compare` groups differences by `kind`, which is one word.
    pub(crate) fn log(&self, kind: &str, detail: impl Display) {
        let time = (self.now() - Instant::ZERO).as_secs_f64();
        let mut line = format!("{time:.6} {kind} {detail}");
        if line.contains('\n') {
            line = line.replace('\n', " ");
        }
        self.history().lines.push(line);
    }

    /// Counts something of which a user wants more. With clearly fewer, a program is `worse`.
    pub(crate) fn succeed(&self, what: &str) {
        *self.history().successes.entry(what.to_owned()).or_default() += 1;
    }

    /// Counts an item or an alert that has arrived. With even one fewer, a program is `worse`.
    pub(crate) fn deliver(&self, what: &str) {
        *self.history().deliveries.entry(what.to_owned()).or_default() += 1;
    }

    /// Logs a result, and counts it if it is a success.
    pub(crate) fn outcome(&self, what: &str, id: u64, result: &Result<impl Debug, impl Display>) {
        match result {
            Ok(value) => {
                self.log(what, format_args!("{id} ok {value:?}"));
                self.succeed(what);
            }
            Err(error) => self.log(what, format_args!("{id} error: {error}")),
        }
    }

    /// Logs each field on its own line, as in `.stats.hits 3`, so that new fields can be ignored.
    pub(crate) fn fields(&self, name: &str, value: &dyn Debug) {
        let mut path = Vec::new();
        for line in format!("{name}: {value:#?}").lines() {
            let text = line.trim_start();
            let depth = (line.len() - text.len()) / 4;
            let (segment, value) = match text.split_once(": ") {
                Some((field, value)) if !field.contains('"') => (format!(".{field}"), value),
                _ => (String::new(), text),
            };
            path.truncate(depth.max(1));
            path.push(segment);

            if !text.starts_with([')', ']', '}']) && !value.ends_with('[') {
                self.log(&path.concat(), value.trim_end_matches([',', '(', '{', ' ']));
            }
        }
    }

    pub(crate) fn guard(&self, what: impl Display) -> Guard {
        Guard { w: self.clone(), what: Some(what.to_string()) }
    }
}

/// A value that logs when it is dropped.
pub(crate) struct Guard {
    w: World,
    what: Option<String>,
}

impl Guard {
    pub(crate) fn disarm(mut self) {
        self.what = None;
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if let Some(what) = &self.what {
            self.w.log("drop", what);
        }
    }
}
