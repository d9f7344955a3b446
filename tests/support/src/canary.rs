//! The standard test that secrets stay out of logs, errors and metrics.
//!
//! Put [`CANARY`] into each credential, header, query and payload that a component is given, and
//! drive its failures. Pass what it returns to a [`Search`], which ends with [`Search::finish`].

use std::error::Error;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use mtaio::monitor::{Page, Registry};
use mtaio::{Runtime, with_causes};
use tracing::subscriber::DefaultGuard;

use crate::log::{Recorder, set_subscriber};

/// It is short and needs no escaping, so it survives in a URL, in JSON and in a truncated message.
pub const CANARY: &str = "Zq9xT4";

/// Collects what an operator can see, including this thread's spans and events at every level.
#[must_use = "nothing is checked until `finish`"]
pub struct Search {
    texts: Texts,
    log: Recorder,
    registry: Registry,
    page: Page,
    _subscriber: DefaultGuard,
}

/// The texts of a [`Search`]. Clones share them, so that a handler or a task can add its own.
#[derive(Clone, Default)]
pub struct Texts(Arc<Mutex<Vec<String>>>);

impl Search {
    pub fn start(rt: &impl Runtime) -> Self {
        let log = Recorder::all();
        let registry = Registry::new();
        Self {
            texts: Texts::default(),
            page: Page::new(rt, "search", &registry),
            registry,
            _subscriber: set_subscriber(log.clone()),
            log,
        }
    }

    pub const fn texts(&self) -> &Texts {
        &self.texts
    }

    /// The registry in which to watch the component.
    pub const fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Adds the current metrics, problems and live page. `finish` does so too.
    pub fn read_metrics(&self) {
        self.texts.add(self.registry.render());
        self.texts.debug(&self.page.problems());
        self.texts.add(self.page.json());
    }

    /// Panics if any text has the canary, or if no text has one of `expected`.
    ///
    /// Expect a phrase from each failure and each kind of text, or the search could pass because
    /// nothing went wrong.
    #[track_caller]
    pub fn finish(self, expected: &[&str]) {
        assert!(!expected.is_empty(), "a search should expect the failures that it drives");
        self.read_metrics();
        for record in self.log.spans().into_iter().chain(self.log.events()) {
            self.texts.add(format!("{} {}", record.line(record.target), record.causes.join(": ")));
        }

        let texts = self.texts.0.lock().unwrap().clone();
        let lines = || texts.iter().flat_map(|text| text.lines());
        let leaks: Vec<_> = lines().filter(|line| has_canary(line)).collect();
        assert!(leaks.is_empty(), "the canary should be hidden:\n{}", leaks.join("\n"));

        let is_missing = |phrase: &&&str| !lines().any(|line| line.contains(**phrase));
        let missing: Vec<_> = expected.iter().filter(is_missing).collect();
        assert!(missing.is_empty(), "expected {missing:?} in:\n{}", texts.join("\n"));
    }
}

impl Texts {
    /// Adds a text, such as a reply of the admin service.
    pub fn add(&self, text: impl Into<String>) {
        let text = text.into();
        self.0.lock().unwrap().push(text);
    }

    pub fn debug(&self, value: &dyn Debug) {
        self.add(format!("{value:?}"));
    }

    /// Adds an error in each format, and its causes.
    pub fn error(&self, error: &(dyn Error + 'static)) {
        self.add(format!("{error}\n{error:#}\n{error:?}\n{}", with_causes(error)));
    }
}

/// Finds the canary in any case, as `Debug` prints its bytes, and in hexadecimal.
fn has_canary(text: &str) -> bool {
    let bytes = format!("{:?}", CANARY.as_bytes());
    let hex = CANARY.bytes().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
    let text = text.to_ascii_lowercase();
    let lower_case = CANARY.to_ascii_lowercase();
    let forms = [lower_case.as_str(), bytes.trim_matches(['[', ']']), &hex];
    forms.iter().any(|form| text.contains(form))
}
