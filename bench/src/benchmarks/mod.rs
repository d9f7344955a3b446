//! The benchmarks, in the order of their tables.

mod batch_writer;
mod cache;
mod endpoints;
mod event;
mod flagship;
mod jobs;
mod limits;
mod metrics;
mod pipelines;
mod policies;
mod queue;
mod redis;
mod request;
mod streams;
mod tasks;
mod threads;
mod timed_batch;

use mtaio_bench::measure::Number;

use crate::catalog::{Catalog, Entry};
use crate::harness::{COLUMNS, Hosts, Row, print_each_peer};

/// A table of `docs/reference/benchmarks.md`.
pub(crate) struct Table {
    pub(crate) name: &'static str,
    pub(crate) columns: &'static [&'static str],
    list: for<'a> fn(&mut Catalog<'a>, &'a Hosts),
    /// Prints the results of one benchmark.
    pub(crate) print: fn(&[Row]),
}

impl Table {
    /// Returns this table's benchmarks that `name` selects. It is either a table's name, or a part
    /// of a benchmark's name.
    pub(crate) fn select<'a>(&self, name: &str, hosts: &'a Hosts) -> Vec<Entry<'a>> {
        let mut catalog = Catalog::default();
        (self.list)(&mut catalog, hosts);

        let is_table = TABLES.iter().any(|table| table.name == name);
        catalog
            .entries
            .retain(|entry| if is_table { self.name == name } else { entry.name.contains(name) });
        catalog.entries
    }
}

pub(crate) const TABLES: [Table; 5] = [
    Table { name: "hot-paths", columns: COLUMNS, list: hot_paths, print: print_each_peer },
    Table { name: "calls", columns: COLUMNS, list: calls, print: print_each_peer },
    Table { name: "components", columns: COLUMNS, list: components, print: print_each_peer },
    Table {
        name: "pipelines",
        columns: &["work", "mtaio", "futures", "tasks and channels", "pumps", "par-stream"],
        list: |catalog, hosts| pipelines::list(catalog, &hosts.flavors),
        print: print_peers_side_by_side,
    },
    Table {
        name: "threads",
        columns: &[
            "operation",
            "one thread",
            "two threads",
            "speedup",
            "alternative",
            "one thread",
            "two threads",
            "speedup",
        ],
        list: |catalog, hosts| threads::list(catalog, &hosts.flavors),
        print: threads::print,
    },
];

/// Lists the operations that a service pays for on each request.
fn hot_paths<'a>(catalog: &mut Catalog<'a>, hosts: &'a Hosts) {
    let host = &hosts.one_worker;
    tasks::list_hot_paths(catalog, host);
    policies::list_hot_paths(catalog, host);
    request::list_hot_paths(catalog, host);
    cache::list_hot_paths(catalog, host);
    limits::list_hot_paths(catalog, host);
    endpoints::list_hot_paths(catalog, host);
}

/// Lists variants of the hot paths, with other runtimes, policies and sizes.
fn calls<'a>(catalog: &mut Catalog<'a>, hosts: &'a Hosts) {
    policies::list_variants(catalog, hosts);
    request::list_variants(catalog, &hosts.one_worker);
    endpoints::list_variants(catalog, &hosts.one_worker);
}

fn components<'a>(catalog: &mut Catalog<'a>, hosts: &'a Hosts) {
    let hosts = &hosts.flavors;
    let [one_thread, _] = hosts;
    tasks::list(catalog, hosts);
    cache::list(catalog, one_thread);
    policies::list(catalog, one_thread);
    metrics::list(catalog, one_thread);
    event::list(catalog, one_thread);
    streams::list(catalog, one_thread);
    timed_batch::list(catalog, one_thread);
    queue::list(catalog, hosts);
    batch_writer::list(catalog, one_thread);
    flagship::list(catalog, hosts);
    redis::list(catalog, one_thread);
}

fn print_peers_side_by_side(rows: &[Row]) {
    let Some(Row { benchmark, ours, .. }) = rows.first() else { return };
    let ratios = rows.iter().map(|row| format!("{}; {}", Number(row.wall), Number(row.cpu)));
    println!("| {benchmark} | {} ns | {} |", Number(*ours), Vec::from_iter(ratios).join(" | "));
}
