//! Lists benchmarks by name, so that only the chosen ones are set up.

use crate::harness::{Benchmark, Outcome};

/// The benchmarks of one table, in the order of its rows.
#[derive(Default)]
pub(crate) struct Catalog<'a> {
    pub(crate) entries: Vec<Entry<'a>>,
}

/// A benchmark that hasn't built its components or started its server yet.
pub(crate) struct Entry<'a> {
    pub(crate) name: String,
    /// Returns `None` if the benchmark needs a server that isn't installed.
    pub(crate) set_up: Box<dyn FnOnce() -> Outcome<Option<Benchmark>> + 'a>,
}

impl<'a> Catalog<'a> {
    /// Adds a benchmark. Do all of its preparation in `set_up`: a profiler would count any other
    /// work towards every benchmark.
    pub(crate) fn add(
        &mut self,
        name: impl Into<String>,
        set_up: impl FnOnce() -> Outcome<Benchmark> + 'a,
    ) {
        self.add_optional(name, || set_up().map(Some));
    }

    /// Like [`add`](Self::add), for a benchmark whose server may not be installed.
    pub(crate) fn add_optional(
        &mut self,
        name: impl Into<String>,
        set_up: impl FnOnce() -> Outcome<Option<Benchmark>> + 'a,
    ) {
        self.entries.push(Entry { name: name.into(), set_up: Box::new(set_up) });
    }
}
