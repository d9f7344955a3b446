use std::error::Error;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard};

use tracing::field::{Field, Visit};
use tracing::span::{self, Attributes, Id};
use tracing::{Event, Level, Metadata, Subscriber};

/// A subscriber that records spans and events. Clones share their records.
#[derive(Clone)]
pub struct Recorder {
    filter: fn(&Metadata<'_>) -> bool,
    listener: Arc<dyn Fn(&Entry) + Send + Sync>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    entries: Vec<Entry>,
    spans: Vec<Record>,
    entered: Vec<Record>,
}

/// One call to the subscriber. Spans are numbered from 1, in the order of their creation.
#[derive(Clone, Debug)]
pub enum Entry {
    /// A new span, with the fields that it was created with.
    Span(Record),
    Event(Record),
    Enter(u64),
    Exit(u64),
}

/// A span or an event.
#[derive(Clone, Debug)]
pub struct Record {
    pub level: Level,
    pub target: &'static str,
    pub name: &'static str,
    /// The name of each field, and its value in `Debug` format.
    pub fields: Vec<(&'static str, String)>,
    /// The sources of an event's `dyn Error` fields, which `tracing_subscriber::fmt` prints too.
    pub causes: Vec<String>,
    /// The spans around an event, outermost first, as they were when they were entered.
    pub scope: Vec<Self>,
}

impl Recorder {
    /// Records the spans and events that `filter` accepts.
    pub fn new(filter: fn(&Metadata<'_>) -> bool) -> Self {
        Self { filter, listener: Arc::new(|_| {}), state: Arc::default() }
    }

    /// Records everything.
    pub fn all() -> Self {
        Self::new(|_| true)
    }

    /// Records warnings and errors.
    pub fn warnings() -> Self {
        Self::new(|metadata| *metadata.level() <= Level::WARN)
    }

    /// Also passes each entry to `listener`, so that a test can interleave it with its own notes.
    pub fn on_entry(self, listener: impl Fn(&Entry) + Send + Sync + 'static) -> Self {
        Self { listener: Arc::new(listener), ..self }
    }

    pub fn entries(&self) -> Vec<Entry> {
        self.state().entries.clone()
    }

    pub fn events(&self) -> Vec<Record> {
        let event = |entry: &Entry| match entry {
            Entry::Event(event) => Some(event.clone()),
            _ => None,
        };
        self.state().entries.iter().filter_map(event).collect()
    }

    /// The fields of all events, as `name=value`.
    pub fn fields(&self) -> Vec<String> {
        self.events().iter().flat_map(Record::pairs).collect()
    }

    /// The spans, including the fields that were recorded after their creation.
    pub fn spans(&self) -> Vec<Record> {
        self.state().spans.clone()
    }

    fn push(&self, entry: Entry) {
        (self.listener)(&entry);
        self.state().entries.push(entry);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

impl State {
    fn span(&mut self, id: &Id) -> &mut Record {
        &mut self.spans[id.into_u64() as usize - 1]
    }
}

// Values are formatted outside the lock, because their `Debug` may panic or log.
impl Subscriber for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        (self.filter)(metadata)
    }

    fn new_span(&self, attributes: &Attributes<'_>) -> Id {
        let span = Record::new(attributes.metadata(), fields(|visit| attributes.record(visit)));
        self.push(Entry::Span(span.clone()));

        let mut state = self.state();
        state.spans.push(span);
        Id::from_u64(state.spans.len() as u64)
    }

    fn record(&self, id: &Id, values: &span::Record<'_>) {
        let fields = fields(|visit| values.record(visit));
        self.state().span(id).fields.extend(fields);
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut record = Record::new(event.metadata(), fields(|visit| event.record(visit)));
        event.record(&mut Causes(&mut record.causes));
        record.scope = self.state().entered.clone();
        self.push(Entry::Event(record));
    }

    fn enter(&self, id: &Id) {
        self.push(Entry::Enter(id.into_u64()));

        let mut state = self.state();
        let span = state.span(id).clone();
        state.entered.push(span);
    }

    fn exit(&self, id: &Id) {
        self.push(Entry::Exit(id.into_u64()));
        self.state().entered.pop();
    }
}

fn fields(record: impl FnOnce(&mut dyn Visit)) -> Vec<(&'static str, String)> {
    let mut fields = Vec::new();
    record(&mut |field: &Field, value: &dyn Debug| {
        fields.push((field.name(), format!("{value:?}")));
    });
    fields
}

struct Causes<'a>(&'a mut Vec<String>);

impl Visit for Causes<'_> {
    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}

    fn record_error(&mut self, _: &Field, error: &(dyn Error + 'static)) {
        let causes = std::iter::successors(error.source(), |&cause| cause.source());
        self.0.extend(causes.map(ToString::to_string));
    }
}

impl Record {
    fn new(metadata: &Metadata<'static>, fields: Vec<(&'static str, String)>) -> Self {
        Self {
            level: *metadata.level(),
            target: metadata.target(),
            name: metadata.name(),
            fields,
            causes: Vec::new(),
            scope: Vec::new(),
        }
    }

    pub fn field(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(field, _)| *field == name).map(|(_, value)| value.as_str())
    }

    /// Each field as `name=value`.
    pub fn pairs(&self) -> impl Iterator<Item = String> {
        self.fields.iter().map(|(name, value)| format!("{name}={value}"))
    }

    /// `prefix`, followed by each field as ` name=value`.
    pub fn line(&self, prefix: &str) -> String {
        self.pairs().fold(prefix.to_owned(), |line, pair| format!("{line} {pair}"))
    }
}
